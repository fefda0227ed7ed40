"""How Alembic connects."""

import sqlalchemy
from alembic import context

with sqlalchemy.create_engine(context.config.get_main_option("sqlalchemy.url", "")).connect() as connection:
    context.configure(connection=connection)
    with context.begin_transaction():
        context.run_migrations()
