"""A shop in three processes: `web`, `worker` and `clerk`.

Like programs that were written for one host, they set no timeouts and no keepalives. They connect again after any error.
"""
import sys
import time
import traceback

import psycopg2
import redis

DATABASE = 'host=db user=postgres'
POOL_SIZE = 4
queue = redis.Redis(host='queue')


def worker():
    """Blocks on the queue. A job stays in the list `taken` until it is done, so that an error can't lose it."""
    while True:
        job = queue.lindex('taken', 0) or queue.blmove('jobs', 'taken', 0)
        queue.pipeline().zadd('done', {job: int(job)}).lrem('taken', 1, job).execute()


def clerk():
    """Books new rows in transactions that lock the ledger's row. Each statement begins the next transaction, so the lock is held at any cut."""
    connection = psycopg2.connect(DATABASE)
    connection.autocommit = True
    lock = 'begin; select * from ledger for update'
    try:
        cursor = connection.cursor()
        cursor.execute(lock)
        while True:
            time.sleep(0.5)
            cursor.execute(f'insert into booked select id from rows except select id from booked; commit; {lock}')
    finally:
        connection.close()


def web():
    """Takes rows and jobs, lists what the clerk and the worker have finished, and echoes a websocket's messages."""
    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    import psycopg2.errors
    import psycopg2.pool
    import tornado.web
    import tornado.websocket

    pool = psycopg2.pool.ThreadedConnectionPool(POOL_SIZE, POOL_SIZE, DATABASE)

    def sql(statement, *values):
        connection = pool.getconn()
        try:
            with connection, connection.cursor() as cursor:
                cursor.execute(statement, values)
                return [row[0] for row in cursor]
        finally:
            pool.putconn(connection)

    def booked(first):
        """An empty database gives an empty list, so that a visitor can tell it from an outage."""
        try:
            return sql('select id from booked where id >= %s', first)
        except psycopg2.errors.UndefinedTable:
            return []

    def handler(threads, read, write):
        class Numbers(tornado.web.RequestHandler):
            async def get(self, first):
                numbers = await asyncio.wrap_future(threads.submit(read, int(first)))
                self.write({'numbers': numbers})

            async def post(self, number):
                await asyncio.wrap_future(threads.submit(write, int(number)))
                self.write({'numbers': [int(number)]})

        return Numbers

    class Echo(tornado.websocket.WebSocketHandler):
        def on_message(self, message):
            self.write_message(message)

    rows = handler(
        ThreadPoolExecutor(POOL_SIZE),
        booked,
        lambda number: sql('insert into rows values (%s) returning id', number),
    )
    jobs = handler(
        ThreadPoolExecutor(POOL_SIZE),
        lambda first: [int(job) for job in queue.zrangebyscore('done', first, '+inf')],
        lambda number: queue.rpush('jobs', number),
    )

    async def serve():
        tornado.web.Application([(r'/rows/(\d+)', rows), (r'/jobs/(\d+)', jobs), ('/echo', Echo)]).listen(8000)
        await asyncio.Event().wait()

    asyncio.run(serve())


while True:
    try:
        {'web': web, 'worker': worker, 'clerk': clerk}[sys.argv[1]]()
    except (psycopg2.Error, redis.RedisError):
        traceback.print_exc(limit=0)
        time.sleep(1)
