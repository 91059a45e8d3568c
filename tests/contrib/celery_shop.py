"""A Celery application whose test is its worker, and so decides what is delivered when."""

from uuid import uuid4

import celery
from celery.app.trace import build_tracer
from celery.exceptions import Ignore

from dynamokv import AtomicBucket
from dynamokv.api.large.bucket import LargeBucket

RETRIES = {"result_backend_always_retry": True, "result_backend_max_sleep_between_retries_ms": 1}


class Shop:
    """Messages pass through a broker in memory, and run in Celery's own tracer.

    Attributes:
        bodies: the argument of each run of ``body``.
        errors: the exception of each run of ``on_error``.
    """

    def __init__(self, backend, queue=None, **settings):
        self.app = app = celery.Celery(broker="memory://", backend=backend)
        self.queue = queue or uuid4().hex
        app.conf.update(task_default_queue=self.queue, **settings)
        self.bodies, self.errors = [], []
        task = lambda **options: app.task(shared=False, lazy=False, **options)  # noqa: E731

        @task(name="echo")
        def echo(value):
            return value

        @task(name="quiet", ignore_result=True)
        def quiet(value, times=1):
            return value * times

        @task(name="unique")
        def unique():
            return uuid4().hex

        @task(name="fail")
        def fail(text):
            raise KeyError(text)

        @task(name="flaky", bind=True)
        def flaky(self, value):
            if not self.request.retries:
                raise self.retry(countdown=0)
            return value

        @task(name="replaced", bind=True)
        def replaced(self, values):
            return self.replace(celery.group([echo.s(value) for value in values]))

        @task(name="grow", bind=True)
        def grow(self, value):
            self.add_to_chord(echo.s(value))
            return value

        @task(name="progress", bind=True)
        def progress(self):
            self.update_state(state="PROGRESS", meta={"done": 1})
            raise Ignore

        @task(name="body")
        def body(results):
            self.bodies.append(results)
            return results

        @task(name="on_error")
        def on_error(request, error, traceback):
            self.errors.append(error)

    def __getattr__(self, name):
        return self.app.tasks[name]

    def chord(self, *header):
        """Send a chord. Returns its result, and the messages of its header."""
        body = self.body.s().on_error(self.on_error.s())
        return celery.chord(list(header), body, app=self.app)(), self.take()

    def take(self):
        """The messages that wait in the queue."""
        with self.app.connection_for_read() as connection, connection.channel() as channel:
            return list(iter(lambda: channel.basic_get(self.queue, no_ack=True), None))

    def run(self, *messages):
        """Run tasks, and leave what they send in the queue."""
        for message in messages:
            arguments, keywords, embedded = message._decode()
            request = {**message.headers, **embedded, "delivery_info": message.delivery_info}
            name = request["task"]
            trace = build_tracer(name, self.app.tasks[name], app=self.app)
            trace(request["id"], arguments, keywords, request)

    def finish(self, *messages):
        """Run tasks, and all that follows from them."""
        self.run(*messages)
        while messages := self.take():
            self.run(*messages)

    def close(self):
        backend = self.app.backend
        if hasattr(backend, "store"):
            backend.store.close()
        else:
            backend.result_consumer.stop()
            backend.result_consumer.cancel_for = lambda _: None  # results that are collected later
            backend.client.connection_pool.disconnect()
        self.app.close()


def shops():
    """For a fixture: yields a function that makes shops, and then closes them."""
    made, before = [], celery._state._tls.current_app

    def make(*arguments, **settings):
        made.append(Shop(*arguments, **settings))
        return made[-1]

    yield make
    for shop in made:
        shop.close()
    celery._state._set_current_app(before)


def fail_first(monkeypatch, method, times, error, applied=False, owner=None):
    """Let the first calls of a method raise, before or after they apply. By default, it is the
    method that the result backend calls."""
    owner = owner or (LargeBucket if method in vars(LargeBucket) else AtomicBucket)
    real, errors = getattr(owner, method), [error] * times

    def call(*arguments, **options):
        result = real(*arguments, **options) if applied or not errors else None
        if errors:
            raise errors.pop()
        return result

    monkeypatch.setattr(owner, method, call)
    return errors
