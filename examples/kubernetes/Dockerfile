# docker build -f examples/kubernetes/Dockerfile -t pgregent .
ARG IMAGE=debian:trixie-slim

FROM golang:1.26 AS build
COPY . /src
RUN make -C /src build && mkdir /programs && cp /src/bin/pgregent /src/bin/pgregent-guard /programs \
	&& ln -s pgregent /programs/patroni && ln -s pgregent /programs/patronictl

# docker build -f examples/kubernetes/Dockerfile --target takeover --build-arg IMAGE=... -t ... .
# Replaces Patroni in an existing image. /usr/local/sbin precedes Patroni's directory in PATH.
FROM $IMAGE AS takeover
COPY --from=build /programs/ /usr/local/sbin/

FROM debian:trixie-slim
ARG POSTGRES=17
# runAsNonRoot requires a numeric user ID, and the ownership of volumes requires a stable one.
RUN groupadd --gid 999 postgres && useradd --uid 999 --gid 999 --home-dir /data postgres \
	&& mkdir /etc/postgresql-common && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
	&& apt-get update && apt-get install -y --no-install-recommends postgresql-$POSTGRES && rm -rf /var/lib/apt/lists/*
COPY --from=build /programs/pgregent /programs/pgregent-guard /usr/bin/
ENV PATH=/usr/lib/postgresql/$POSTGRES/bin:/usr/sbin:/usr/bin:/sbin:/bin LANG=C.UTF-8 \
	PATRONICTL_CONFIG_FILE=/etc/pgregent/pgregent.yml
USER 999:999
ENTRYPOINT ["pgregent"]
CMD ["run", "/etc/pgregent/pgregent.yml"]
