"""The pages of the site. Users log in through Django's admin."""

from django.contrib.auth.decorators import login_required
from django.core.cache import cache
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path


def count(request: HttpRequest) -> HttpResponse:
    """The number of this visit. It is exact, whichever host and worker answers."""
    name = request.user.username
    cache.add(f"visits:{name}", 0, timeout=3600)
    return JsonResponse({"name": name, "visits": cache.incr(f"visits:{name}")})


def ready(request: HttpRequest) -> HttpResponse:
    """For the load balancer: it fails until the member of this host can serve."""
    cache.get("ready")
    return HttpResponse("ready")


urlpatterns = [path("", login_required(count)), path("ready", ready)]
