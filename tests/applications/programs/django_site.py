# SPDX-License-Identifier: Apache-2.0
"""A Django site that checks the Host, the scheme and a CSRF token. It runs in the system's Python."""

import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, HttpResponseRedirect
from django.middleware.csrf import get_token
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=os.environ["ALLOWED_HOSTS"].split(),
    MIDDLEWARE=["django.middleware.common.CommonMiddleware", "django.middleware.csrf.CsrfViewMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY=os.urandom(16).hex(),
)


def form(request):
    get_token(request)
    sizes = {name: upload.size for name, upload in request.FILES.items()}
    return HttpResponse(f"{request.method} {request.GET.dict()} {request.POST.dict()} {sizes}")


def redirect(request):
    return HttpResponseRedirect(f"//{request.get_host()}/form/")


urlpatterns = [path("form/", form), path("redirect/", redirect)]
application = get_wsgi_application()
