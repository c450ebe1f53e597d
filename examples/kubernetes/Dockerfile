# Replaces Patroni in an existing image. For a new cluster, use "make image" instead.
#
# docker build -f examples/kubernetes/Dockerfile --build-arg IMAGE=your/image -t your/image-pgregent .
ARG IMAGE

FROM golang:1.26 AS build
COPY . /src
RUN make -C /src build && mkdir /programs && cp /src/bin/pgregent /src/bin/pgregent-guard /programs \
	&& ln -s pgregent /programs/patronictl
# The image's tools expect Patroni's defaults. A script selects them, because a start script may clear the environment.
RUN mkdir /programs/pgregent.d && ln -s ../pgregent /programs/pgregent.d/patroni \
	&& printf '#!/bin/sh\nPATRONI_DEFAULTS=true exec /usr/local/sbin/pgregent.d/patroni "$@"\n' >/programs/patroni \
	&& chmod 755 /programs/patroni

# /usr/local/sbin precedes Patroni's directory in PATH.
FROM $IMAGE
COPY --from=build /programs/ /usr/local/sbin/
COPY --from=build /src/docs/ /usr/share/doc/pgregent/docs/
