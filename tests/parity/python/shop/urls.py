import asyncio
import hashlib
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

from django.contrib.auth.hashers import PBKDF2PasswordHasher
from django.http import HttpResponse, JsonResponse
from django.shortcuts import render
from django.urls import path
from django.views.decorators.csrf import csrf_exempt


def invoice(request: Any) -> Any:
    return render(request, "shop/invoice.html", {"when": datetime(2026, 3, 31, 23, 30, tzinfo=UTC), "amount": Decimal("1234.5")})


def password(_: Any) -> Any:
    return HttpResponse(PBKDF2PasswordHasher().encode("correct horse", "salt", 100_000))


async def later(_: Any) -> Any:
    await asyncio.sleep(0.001)
    return JsonResponse({"is": "async"})


def form(request: Any) -> Any:
    return JsonResponse({"title": request.POST["title"], "sum": hashlib.sha256(request.FILES["file"].read()).hexdigest()})


urlpatterns = [path("invoice", invoice), path("password", password), path("later", later), path("form", csrf_exempt(form))]
