# One member of a cluster. On every machine, copy this file so that only root and postgres can read it, replace each
# CHANGE-ME with a random password (openssl rand -hex 24), and start the member:
#
#   install -m 640 -g postgres /etc/pgregent/example.yml /etc/pgregent/NAME.yml
#   pgregent validate /etc/pgregent/NAME.yml
#   systemctl enable --now pgregent@NAME
#
# One member bootstraps the cluster and the others clone it. Only `name` and the addresses differ between machines; the
# passwords must be the same. A Patroni configuration file works unchanged. docs/reference/settings.md explains every
# setting.

# The names of the cluster and of this member.
scope: demo
name: pg1

# The DCS (distributed configuration store), through which the members elect their leader.
# Alternatively, use a consul, zookeeper or kubernetes section.
etcd3:
  hosts: [127.0.0.1:2379]

# The REST API, used by other members and by load balancer health checks. They connect to connect_address.
# For several machines, replace 127.0.0.1 in listen and connect_address, here and below, and see docs/tasks/tls.md.
restapi:
  listen: 127.0.0.1:8008
  connect_address: 127.0.0.1:8008
  # Required for requests that change the cluster. Every password can also be read from a file: password_file.
  authentication: {username: admin, password: CHANGE-ME}

# Accept commands (callbacks, archive_command, ...), libraries and pg_hba only from this file, never from the DCS.
pgregent:
  forbid_dcs_commands: true

postgresql:
  listen: 127.0.0.1:5432
  connect_address: 127.0.0.1:5432
  # The user postgres should own the parent directory. Red Hat's packages: /var/lib/pgsql/pg1
  data_dir: /var/lib/postgresql/pg1
  # The PostgreSQL binaries, version 15 to 19. Red Hat's packages: /usr/bin; postgresql.org's: /usr/pgsql-17/bin
  bin_dir: /usr/lib/postgresql/15/bin
  # These users are created at bootstrap.
  authentication:
    superuser: {username: postgres, password: CHANGE-ME}
    replication: {username: replicator, password: CHANGE-ME}
    rewind: {username: rewinder, password: CHANGE-ME}
  # Local users connect with peer authentication, all others with a password. Add the other members' network.
  pg_hba:
  - local all all peer
  - host all all 127.0.0.1/32 scram-sha-256
  - host replication replicator 127.0.0.1/32 scram-sha-256
  #- host all all 10.0.0.0/8 scram-sha-256
  #- host replication replicator 10.0.0.0/8 scram-sha-256

# Used only when the cluster is created. Afterwards, change the dcs settings with "pgregent edit-config".
bootstrap:
  initdb: [encoding: UTF8, data-checksums]
  dcs:
    postgresql:
      use_pg_rewind: true
      #parameters: {max_connections: 200, shared_buffers: 2GB}
