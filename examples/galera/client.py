"""A client of one node of MariaDB Galera: `client.py HOST`."""

import sys
from typing import Any

import pymysql
from protocol import INDETERMINATE, UNAVAILABLE, Body, Failed, serve

STATEMENTS = {
    "ready": ["select count(*) from mysql.db"],
    "setup": ["create database if not exists t", "create table if not exists t.elements (value bigint primary key)"],
    "add": ["insert into t.elements values (%(element)s)"],
    "read": ["select value from t.elements"],
    "holds": ["select value from t.elements"],
}
connection: Any = None


def handle(kind: str, request: Body) -> Body:
    global connection
    try:
        connection = connection or pymysql.connect(host=sys.argv[1], user="root", autocommit=True, read_timeout=4)
    except pymysql.Error as error:
        raise Failed(UNAVAILABLE, error) from error
    try:
        with connection.cursor() as cursor:
            for statement in STATEMENTS[kind]:
                cursor.execute(statement, request)
            return {"value": [value for (value,) in cursor.fetchall()]}
    except pymysql.Error as error:
        connection = None
        raise Failed(INDETERMINATE if kind == "add" else UNAVAILABLE, error) from error


serve(handle)
