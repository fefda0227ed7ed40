"""Creates the table of orders."""

import sqlalchemy
from alembic import op

revision = "orders"
down_revision = None


def upgrade() -> None:
    op.create_table("orders", sqlalchemy.Column("id", sqlalchemy.BigInteger, primary_key=True), sqlalchemy.Column("items", sqlalchemy.JSON))


def downgrade() -> None:
    op.drop_table("orders")
