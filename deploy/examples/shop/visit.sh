#!/bin/sh
# The web server runs this script for each request. It stores the visit, and answers with the number of visits.
if visits=$(psql -qtA -c 'set client_min_messages = error; create table if not exists visits (at timestamptz);
  insert into visits values (now()); select count(*) from visits'); then
  printf 'Content-Type: text/plain\r\n\r\nVisit %s\n' "$visits"
else
  printf 'Status: 503 Service Unavailable\r\nContent-Type: text/plain\r\n\r\nThe database is unavailable\n'
fi
