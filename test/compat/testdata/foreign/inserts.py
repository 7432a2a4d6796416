"""Inserts rows into PostgreSQL, and prints each success and loss for TestEvents.

usage: inserts.py ADDRESS
"""
import sys
import time

import psycopg2

host, port = sys.argv[1].rsplit(":", 1)
INSERT = "create table if not exists kept (n int); insert into kept values (1); select pg_postmaster_start_time()"
connection, started = None, None
while True:
    time.sleep(0.25)
    try:
        if connection is None or connection.closed:
            connection = psycopg2.connect(host=host, port=port, user="postgres", dbname="postgres", connect_timeout=5)
            connection.autocommit = True
        with connection.cursor() as cursor:
            cursor.execute(INSERT)
            previous, started = started, cursor.fetchone()
    except psycopg2.Error as error:
        print("failed call:", repr(error), flush=True)
        continue
    if previous not in (None, started):  # Patroni demotes a primary by starting it again as a standby
        print("demotion: PostgreSQL was restarted", flush=True)
    print("ok", flush=True)
