"""A service on Django with one JSON route."""

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, JsonResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=[".localhost"],
    MIDDLEWARE=[
        "django.middleware.security.SecurityMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
    ],
    ROOT_URLCONF=__name__,
    SECRET_KEY="benchmark",
)


def order(request: HttpRequest) -> JsonResponse:
    return JsonResponse({"id": 1, "status": request.GET.get("status", "open")})


urlpatterns = [path("", order)]
app = get_wsgi_application()
