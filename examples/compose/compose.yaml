# A web service whose containers are the ring, by the recipe of the README.
services:
  web:
    image: registry.example/app-with-dynamokv:1
    command: [gunicorn, --workers, "2", --bind, "0.0.0.0:8000", mysite.wsgi]
    deploy: {replicas: 3}  # apply a change with `up --no-recreate` first; see README.md
    restart: unless-stopped  # after a crash, a ring of three needs its third member back
    environment:
      # The name of the service resolves to all of its containers.
      RING_URL: dynamokv:///var/lib/app/ring?seeds=web&secret_file=/run/secrets/ring&remove_after=1min&leave_on_exit=true
      DYNAMOKV_DATA_BYTES_MAX: 1GiB  # or each container would size its cache by the host's disk
    secrets: [ring]
    volumes: [/var/lib/app]  # one for each container
    ports: ["8000"]
    pre_stop:  # since Compose 2.30; a hook that fails would keep the container from stopping
      - command: [sh, -c, 'python -m dynamokv drain "$$RING_URL" || true']
    stop_grace_period: 30s  # to hand over its share
    healthcheck:  # in Django: "dynamokv.contrib.django.probes", first in MIDDLEWARE
      test: [CMD, python, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/readyz')"]
      interval: 5s
      timeout: 5s
      start_period: 30s

secrets:
  ring:
    file: ring.secret
