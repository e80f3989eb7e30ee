"""A shop that stores an order for each request. With the argument "worker", it reads the orders instead. RELEASE selects a fault."""
import os
import signal
import sys
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

release = os.environ["RELEASE"]


def query(statement):
    with closing(psycopg2.connect(host="db", user="postgres")) as connection, connection:
        connection.cursor().execute(statement)


def fail(reason):
    print(reason, flush=True)
    os._exit(1)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path != "/health":
            query("insert into orders default values")
        self.send_response(500 if release == "unhealthy" else 200)
        self.send_header("Content-Length", len(release))
        self.end_headers()
        self.wfile.write(release.encode())

    def log_message(self, *_):
        pass


signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
if sys.argv[1:] == ["worker"]:
    while True:
        try:
            query("select count(*) from orders")
        except psycopg2.Error as error:
            print(error, flush=True)
        time.sleep(1)
if release in ("exits", "drops-table"):
    fail("KeyError: 'PAYMENT_URL'")
if release == "exits-later":
    threading.Timer(20, fail, ["out of connections"]).start()
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
