"""Registers in SQLite behind uvicorn and Starlette: asyncio, a thread pool, and C code that syncs files.

    python uvicorn_sqlite_server.py PORT DATABASE SYNCHRONOUS

`GET /x` reads the register x, and `PUT /x` writes it. SYNCHRONOUS is the value of SQLite's pragma of that name.
"""

import sqlite3
import sys
from contextlib import closing

import uvicorn
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.responses import JSONResponse
from starlette.routing import Route


def serve(port, path, synchronous):
    """Serve registers until the process is killed."""

    def execute(statement, *parameters):
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            database.execute(f"pragma synchronous={synchronous}")
            database.execute("create table if not exists registers (key primary key, value)")
            row = database.execute(statement, parameters).fetchone()
            return row[0] if row else None

    async def register(request):
        key = request.path_params["key"]
        if request.method == "PUT":
            query = "replace into registers values (?, ?)", key, await request.json()
        else:
            query = "select value from registers where key = ?", key
        return JSONResponse(await run_in_threadpool(execute, *query))

    application = Starlette(routes=[Route("/{key}", register, methods=["GET", "PUT"])])
    uvicorn.run(application, host="0.0.0.0", port=int(port), access_log=False)


if __name__ == "__main__":
    serve(*sys.argv[1:])
