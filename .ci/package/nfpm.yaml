# The contents of the deb and the rpm built by .ci/packages. Names and suggested packages follow Debian's Patroni
# package.
name: pgregent
arch: ${ARCH}
version: ${VERSION}
section: database
maintainer: The pgregent authors <pgregent@users.noreply.github.com>
homepage: https://github.com/pgregent/pgregent
license: MIT
description: |-
  PostgreSQL high availability with automatic failover
  An agent on every database machine keeps one primary and its replicas
  running. It has an embedded etcd, and also works with etcd, Consul, ZooKeeper
  or Kubernetes. It reads Patroni's configuration and can take over its clusters.

# Backups need it. A cluster also runs without.
recommends: [pgbackrest]

# These dependencies create the postgres user without starting a server.
overrides:
  deb:
    depends: [postgresql-common]
    suggests: [postgresql, haproxy, pgbouncer]
  rpm:
    depends: [postgresql-server]
rpm:
  buildhost: localhost

scripts:
  postinstall: .ci/package/postinst
  preremove: .ci/package/prerm
  postremove: .ci/package/postrm

contents:
- {src: bin/pgregent, dst: /usr/bin/pgregent, file_info: {mode: 0755}}
- {src: bin/pgregent-guard, dst: /usr/bin/pgregent-guard, file_info: {mode: 0755}}
- {src: bin/pgregent-etcd, dst: /usr/bin/pgregent-etcd, file_info: {mode: 0755}}
- {src: docs/systemd/pgregent@.service, dst: /usr/lib/systemd/system/pgregent@.service, file_info: {mode: 0644}}
- {src: docs/systemd/pgregent-dcs@.service, dst: /usr/lib/systemd/system/pgregent-dcs@.service, file_info: {mode: 0644}}
- {src: docs/systemd/pgregent-proxy@.service, dst: /usr/lib/systemd/system/pgregent-proxy@.service, file_info: {mode: 0644}}
- {src: docs/systemd/pgregent-proxy@.socket, dst: /usr/lib/systemd/system/pgregent-proxy@.socket, file_info: {mode: 0644}}
# Configuration files contain passwords.
- {dst: /etc/pgregent, type: dir, file_info: {mode: 0750, group: postgres}}
- {dst: /etc/pgregent-proxy, type: dir, file_info: {mode: 0750}} # postinst sets its group.
- {src: docs/systemd/example.yml, dst: /etc/pgregent/example.yml, type: config, file_info: {mode: 0644}}
- {src: bin/package/man/*.gz, dst: /usr/share/man/man1/, file_info: {mode: 0644}}
- {src: bin/package/bash, dst: /usr/share/bash-completion/completions/pgregent, file_info: {mode: 0644}}
- {src: bin/package/fish, dst: /usr/share/fish/vendor_completions.d/pgregent.fish, file_info: {mode: 0644}}
- {src: bin/package/zsh, dst: /usr/share/zsh/vendor-completions/_pgregent, packager: deb, file_info: {mode: 0644}}
- {src: bin/package/zsh, dst: /usr/share/zsh/site-functions/_pgregent, packager: rpm, file_info: {mode: 0644}}
- {dst: /usr/share/doc/pgregent, type: dir, file_info: {mode: 0755}}
- {src: LICENSE, dst: /usr/share/doc/pgregent/copyright, file_info: {mode: 0644}}
# The documentation, with every file that it links to.
- {src: README.md, dst: /usr/share/doc/pgregent/README.md, file_info: {mode: 0644}}
- {src: ARCHITECTURE.md, dst: /usr/share/doc/pgregent/ARCHITECTURE.md, file_info: {mode: 0644}}
- {src: CHANGELOG.md, dst: /usr/share/doc/pgregent/CHANGELOG.md, file_info: {mode: 0644}}
- {src: CONTRIBUTING.md, dst: /usr/share/doc/pgregent/CONTRIBUTING.md, file_info: {mode: 0644}}
- {src: LICENSE, dst: /usr/share/doc/pgregent/LICENSE, file_info: {mode: 0644}}
- {src: .ci/acceptance-failures, dst: /usr/share/doc/pgregent/.ci/acceptance-failures, file_info: {mode: 0644}}
- {src: SECURITY.md, dst: /usr/share/doc/pgregent/SECURITY.md, file_info: {mode: 0644}}
- {src: bin/package/docs, dst: /usr/share/doc/pgregent/docs, type: tree}
- {src: bin/package/sbom.cdx.json, dst: /usr/share/doc/pgregent/sbom.cdx.json, file_info: {mode: 0644}}
- {src: bin/package/sbom-etcd.cdx.json, dst: /usr/share/doc/pgregent/sbom-etcd.cdx.json, file_info: {mode: 0644}}
