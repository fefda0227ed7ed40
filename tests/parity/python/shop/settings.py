import os

SECRET_KEY = os.environ["SECRET"]
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "shop.urls"
INSTALLED_APPS = ["django.contrib.contenttypes", "django.contrib.auth", "shop"]
MIDDLEWARE = ["shop.middleware.blocking", "django.middleware.common.CommonMiddleware", "django.middleware.csrf.CsrfViewMiddleware"]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
LANGUAGE_CODE = "de"
TIME_ZONE = "Europe/Berlin"
FILE_UPLOAD_MAX_MEMORY_SIZE = 100_000
