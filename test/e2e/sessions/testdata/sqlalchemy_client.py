"""The client program for SQLAlchemy with asyncpg; see drivers_test.go."""

import asyncio
import itertools

from sqlalchemy import func, select
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from report import CLIENTS, PROGRAM, Request, rest

Session = async_sessionmaker(create_async_engine("postgresql+asyncpg://"))  # asyncpg reads the environment


class Base(DeclarativeBase):
    id: Mapped[int] = mapped_column(primary_key=True)


class Commit(Base):
    __tablename__ = "commits"
    program: Mapped[int]
    client: Mapped[int]
    n: Mapped[int]


class Author(Base):
    __tablename__ = "authors"
    code: Mapped[int]


class Book(Base):
    __tablename__ = "books"
    code: Mapped[int]


async def run(client):
    for n in itertools.count(1):
        await asyncio.sleep(rest(client, n))
        with Request(client, n) as request:
            async with Session.begin() as session:
                commit = Commit(program=PROGRAM, client=client, n=n)
                session.add(commit)
                await session.flush()
                commit_id = commit.id
                await session.execute(select(func.pg_sleep(0.2)))
            request.committed = True
            async with Session() as session:
                commit = await session.get_one(Commit, commit_id)
                author, book = await session.get_one(Author, request.key), await session.get_one(Book, request.key)
                request.got = [commit.program, commit.client, commit.n, author.code, book.code]


async def main():
    await asyncio.gather(*map(run, range(CLIENTS)))


asyncio.run(main())
