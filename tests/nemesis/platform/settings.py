"""The settings of the Django site, which are the README's and a log, and the servers' commands."""

from tests.recipe.sites import DJANGO_SETTINGS

SETTINGS = f"""{DJANGO_SETTINGS}
import logging

logging.basicConfig(level="INFO", format="%(asctime)s [%(process)d] %(levelname)s %(message)s")
ROOT_URLCONF, DEBUG_PROPAGATE_EXCEPTIONS, TIME_ZONE = "tests.nemesis.platform.views", False, None
"""

WSGI = """
from django.core.wsgi import get_wsgi_application

application = get_wsgi_application()
"""

GUNICORN = """
bind, workers, control_socket_disable = "0.0.0.0:8000", 2, True

def pre_request(worker, request):
    if request.path == "/recycle":
        worker.max_requests = worker.nr + 1
"""

DJANGO = "gunicorn wsgi"
FASTAPI = (
    "uvicorn tests.nemesis.platform.service:app --host 0.0.0.0 --workers 2 --no-access-log"
    " --timeout-worker-healthcheck 10"
)
"""uvicorn kills a worker that is silent for that time, as one may be on a busy machine. It may also
take as long to notice one that has ended."""

FILES = {"settings.py": SETTINGS, "wsgi.py": WSGI, "gunicorn.conf.py": GUNICORN}
