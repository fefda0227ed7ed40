"""`logging.handlers.QueueListener` without its thread: a record is handled as soon as a `QueueHandler` has queued it."""

import logging
import queue
import threading
import traceback
from logging.handlers import QueueHandler, QueueListener
from typing import Any

from .patching import replace


class Monitor(threading.Thread):
    """Stands for the thread of a listener. The listener's own `stop` queues a sentinel, and joins it."""

    def __init__(self, listener: Any) -> None:
        super().__init__(daemon=True)
        self.listener = listener
        self.is_busy = False

    def is_alive(self) -> bool:
        return self in monitors

    def join(self, timeout: float | None = None) -> None:
        self.drain()

    def drain(self) -> None:
        """If a handler logs or waits, the call that is under way handles the further records, so that they stay in order."""
        if self.is_busy:
            return
        self.is_busy = True
        try:
            while self.is_alive():
                self.handle(self.listener.dequeue(False))
        except queue.Empty:
            pass
        finally:
            self.is_busy = False

    def handle(self, record: logging.LogRecord) -> None:
        try:
            if record is self.listener._sentinel:
                monitors.remove(self)
            else:
                self.listener.handle(record)
        except Exception:
            # With a thread, it would not reach the code that has logged either.
            traceback.print_exc()
        if hasattr(self.listener.queue, "task_done"):
            self.listener.queue.task_done()


# Of the listeners that run.
monitors: list[Monitor] = []


def start(listener: Any) -> None:
    if listener._thread is not None:
        raise RuntimeError("Listener already started")
    listener._thread = Monitor(listener)
    monitors.append(listener._thread)
    listener._thread.drain()


def handle(handler: QueueHandler, record: logging.LogRecord) -> Any:
    """Subclasses often replace `emit` and `enqueue`, and may use any queue."""
    result = super(QueueHandler, handler).handle(record)
    for monitor in monitors.copy():
        monitor.drain()
    return result


def install() -> None:
    replace(QueueListener, start=start)
    replace(QueueHandler, handle=handle)
