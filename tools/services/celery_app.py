"""A Celery application with one task. CELERY_BROKER_URL names its broker."""

from celery import Celery  # type: ignore[import-not-found]
from work import work

app = Celery()
app.task(name="work")(work)
