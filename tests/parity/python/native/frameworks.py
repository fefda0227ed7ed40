"""Django, SQLAlchemy and Alembic with their usual settings for PostgreSQL."""

import os
from pathlib import Path
from typing import Any

import sqlalchemy


def probe_django() -> Any:
    import django
    from django.conf import settings
    from django.core.management import call_command

    names = {"NAME": "PGDATABASE", "USER": "PGUSER", "PASSWORD": "PGPASSWORD", "HOST": "PGHOST", "PORT": "PGPORT"}
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **{key: os.environ[name] for key, name in names.items()}}},
        INSTALLED_APPS=[f"django.contrib.{name}" for name in ("auth", "contenttypes", "postgres", "sessions")],
        PASSWORD_HASHERS=["django.contrib.auth.hashers.Argon2PasswordHasher"],
        SECRET_KEY="test",
    )
    django.setup()
    call_command("migrate", interactive=False, verbosity=0)

    from django.contrib.auth import authenticate, models
    from django.db import IntegrityError, transaction

    with transaction.atomic():
        models.User.objects.create_user("ada", password="right")
        try:
            with transaction.atomic():
                models.User.objects.create_user("ada")
        except IntegrityError as error:
            cause = type(error.__cause__).__name__
        user = authenticate(username="ada", password="right")
        found = [entry.username for entry in models.User.objects.filter(username__search="ada").iterator()]
        transaction.set_rollback(True)
    return cause, user.password.rsplit("$", 2)[0], user.date_joined.tzname(), found, models.Permission.objects.count()


def probe_alembic_and_sqlalchemy() -> Any:
    from alembic import command, config

    results = []
    for driver in ("psycopg", "psycopg2"):
        settings = config.Config()
        settings.set_main_option("script_location", str(Path(__file__).with_name("migrations")))
        settings.set_main_option("sqlalchemy.url", url := f"postgresql+{driver}://")
        command.upgrade(settings, "head")
        with sqlalchemy.create_engine(url, pool_pre_ping=True).begin() as connection:
            orders = sqlalchemy.Table("orders", sqlalchemy.MetaData(), autoload_with=connection)
            added = connection.execute(orders.insert().returning(orders.c.id), [{"items": {"a": at}} for at in range(3)]).all()
            results.append((added, connection.execute(orders.select().order_by(orders.c.id)).all()))
        command.downgrade(settings, "base")
    return results
