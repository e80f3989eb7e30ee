#!/bin/sh
# Inserts numbered rows, and records each number that the database has acknowledged.
# The numbers continue from the record, so that a row that the database has lost is never inserted again.
trap exit TERM
export PGHOST=db PGCONNECT_TIMEOUT=2
last=$(tail -n 1 /record/rows)
row=$((${last:-0} + 1))
while :; do
  if psql -q -c "set client_min_messages = error; create table if not exists rows (id int primary key);
    insert into rows values ($row) on conflict do nothing"; then
    echo "$row" >>/record/rows
    row=$((row + 1))
  fi
  sleep 0.5
done
