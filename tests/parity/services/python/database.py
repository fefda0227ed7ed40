import os

from sqlalchemy import create_engine, make_url, text

url = make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+pg8000")
# A sandbox handles one request at a time, so it needs one connection.
engine = create_engine(url, pool_size=1, max_overflow=0, pool_pre_ping=True)


def stock(item: str) -> int:
    with engine.begin() as connection:
        return int(connection.execute(text("SELECT count FROM stock WHERE item = :item"), {"item": item}).scalar_one())


def order(item: str) -> None:
    with engine.begin() as connection:
        connection.execute(text("INSERT INTO orders (item) VALUES (:item)"), {"item": item})
        connection.execute(text("UPDATE stock SET count = count - 1 WHERE item = :item"), {"item": item})
