# One Shoal node in a container, with the program of `cargo xtask package`. Build it in the package directory:
#   docker build -t shoal target/package/shoal-0.6.0-x86_64-linux

# The program needs only glibc, at least as recent as on the build machine.
FROM debian:trixie-slim
# Backups to S3 use the CA certificates of the system.
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
COPY shoal /usr/local/bin/shoal
RUN useradd --system --create-home --home-dir /var/lib/shoal shoal
# No USER: the entry point changes to `shoal`, and the worker to a user that cannot read the keys of the cluster.
COPY entrypoint.sh /usr/local/bin/shoal-entrypoint
VOLUME /var/lib/shoal
# Behind a port mapping, even the clients on the host do not come from loopback.
ENV SHOAL_PUBLIC_LOCALHOST=true
EXPOSE 8080 8443
STOPSIGNAL SIGTERM
# The API stays inside the container, where root needs no token: `docker exec shoal shoal get apps`.
ENTRYPOINT ["shoal-entrypoint"]
CMD ["server", "--data-dir", "/var/lib/shoal", "--http", "0.0.0.0:8080", "--api", "127.0.0.1:7070"]
