"""The client program for Django with psycopg; see drivers_test.go."""

import itertools
import os
import threading
import time

import django
from django.conf import settings
from django.core import signals
from django.db import connection, models, transaction

from report import CLIENTS, PROGRAM, Request, rest

settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": os.environ["PGHOST"],
    "PORT": os.environ["PGPORT"],
    "USER": os.environ["PGUSER"],
    "PASSWORD": os.environ["PGPASSWORD"],
    "NAME": os.environ["PGDATABASE"],
}})
django.setup()


class Commit(models.Model):
    program = models.IntegerField()
    client = models.IntegerField()
    n = models.IntegerField()

    class Meta:
        app_label, db_table = "app", "commits"


class Author(models.Model):
    code = models.IntegerField()

    class Meta:
        app_label, db_table = "app", "authors"


class Book(models.Model):
    code = models.IntegerField()

    class Meta:
        app_label, db_table = "app", "books"


def run(client):
    for n in itertools.count(1):
        time.sleep(rest(client, n))
        # Django's request handler sends these signals. By default, they make it open a connection for each request.
        signals.request_started.send(sender=None)
        with Request(client, n) as request:
            with transaction.atomic(), connection.cursor() as cursor:
                commit = Commit.objects.create(program=PROGRAM, client=client, n=n)
                cursor.execute("SELECT pg_sleep(%s)", [0.2])
            request.committed = True
            commit = Commit.objects.get(id=commit.id)
            author, book = Author.objects.get(id=request.key), Book.objects.get(id=request.key)
            request.got = [commit.program, commit.client, commit.n, author.code, book.code]
        signals.request_finished.send(sender=None)


for number in range(CLIENTS):
    threading.Thread(target=run, args=[number]).start()
