package config

// descriptions has one line for each setting of the local file. See schema for the format.
const descriptions = `
name | a text | aq | - | The member's name, unique in the cluster regardless of case. A name that is longer than 63 bytes or not printable ASCII is shortened to a prefix and a hash in application_name.
scope | a text | aq | - | The cluster's name. PostgreSQL gets it as cluster_name.
namespace | a text | a | service | The first part of the keys' path in the store: /namespace/scope/.
thread_pool_size | a whole number | i | - | It configures Patroni's threads.
thread_stack_size | anything | i | - | It configures Patroni's threads.
log | a mapping | r | - | The log: type (plain or json), level (DEBUG, INFO, WARNING, ERROR), dir (a folder, where the file pgregent.log is written; without it standard error). Patroni's other settings are ignored with a warning.
tags | a mapping | r | - | The member's tags: nofailover, failover_priority, noloadbalance, clonefrom, replicatefrom, nosync, sync_priority, nostream, and any of your own.
bootstrap.dcs | a mapping | b | ttl 8, loop_wait 2, retry_timeout 3, failsafe_mode on | The dynamic configuration that a new cluster begins with.
bootstrap.method | a text | b | initdb | How a new cluster is made: initdb, pgbackrest, or the name of a section of bootstrap with a command, which fills the data directory from a backup. See docs/operating.md.
bootstrap.pgbackrest | a mapping | b | - | A new cluster from a repository of pgBackRest: stanza, and config, repo, options; target_time, target_lsn, target_name, target_timeline and target_inclusive say where the recovery ends. It gets a system identifier of its own, unless same_cluster is on.
bootstrap.initdb | a list of options | b | - | Options of initdb. Not allowed: pgdata, nosync, no-sync, pwfile, pwprompt, username, sync-only, version, help.
bootstrap.pg_hba | a list | b | - | Lines appended to pg_hba.conf of a new cluster.
bootstrap.post_bootstrap | a text | b | - | A command line that is run once on a new primary, with a connection string as its last argument. When it fails the bootstrap is undone.
bootstrap.post_init | a text | b | - | Another name for post_bootstrap.
bootstrap.users | a mapping | i | - | Not supported since Patroni 4 either: use post_bootstrap.
citus | a mapping | x | - | Citus clusters are not supported.
kubernetes | a mapping | a | - | The API server of Kubernetes as the store: a mapping with the settings below.
raft | a mapping | x | - | This store is not supported.
etcd | a mapping | x | - | etcd's version 2 API is not supported; use etcd3.
consul | a mapping | a | - | The store Consul: a mapping with the settings below.
zookeeper | a mapping | a | - | The store ZooKeeper: a mapping with the settings below.
exhibitor | a mapping | a | - | ZooKeeper, whose hosts are asked of Exhibitor.
restapi.listen | a text | aq | - | host:port where the REST API listens.
restapi.connect_address | a text | a | as listen | host:port where others reach it.
restapi.authentication.username | a text | r | - | User for requests that change something.
restapi.authentication.password | a text | r | - | Its password.
restapi.authentication.password_file | a text | ro | - | A file that contains the value of password.
restapi.certfile | a text | r | - | Certificate (PEM) of the API; turns on TLS. Its files are read again at a reload; turning TLS on or off needs a restart of the agent.
restapi.keyfile | a text | r | as certfile | Its key.
restapi.keyfile_password | a text | r | - | The key's password.
restapi.keyfile_password_file | a text | ro | - | A file that contains the value of keyfile_password.
restapi.cafile | a text | r | - | Certificates of those who sign client certificates.
restapi.ciphers | a text | r | Go's | Cipher suites, up to TLS 1.2.
restapi.verify_client | a text | r | none | Client certificates: none, optional (needed for what changes something), required.
restapi.allowlist | a list | r | everybody | Addresses, networks and names that may change something.
restapi.allowlist_include_members | true or false | r | off | Adds the members of the cluster to the list.
restapi.http_extra_headers | a mapping | r | - | Headers of every answer.
restapi.https_extra_headers | a mapping | r | - | Headers of every answer with TLS.
restapi.server_tokens | a text | r | original | What the header Server says: original, minimal, productonly.
restapi.request_queue_size | a whole number | i | - | It configures Patroni's web server.
restapi.thread_pool_size | a whole number | i | - | It configures Patroni's web server.
restapi.access.credentials | a list | ro | - | Further users: a list of name, role (read, operator, admin), and password or password_file.
restapi.access.certificates | a mapping | ro | - | Common names of client certificates, and their roles.
restapi.access.protect_reads | true or false | ro | off | Asks for a role for reading too; health checks stay open, without a body.
restapi.access.audit_log | a text | ro | - | A file, or stderr: one JSON line for everything that changes something, accepted or refused.
ctl.insecure | true or false | r | off | Does not verify the API's certificates.
ctl.cacert | a text | r | - | Certificates of those who sign the API's.
ctl.certfile | a text | r | - | Client certificate, for the tools and for members among each other.
ctl.keyfile | a text | r | - | Its key.
ctl.keyfile_password | a text | r | - | The key's password.
ctl.keyfile_password_file | a text | ro | - | A file that contains the value of keyfile_password.
ctl.authentication.username | a text | r | restapi's | User, for the tools and for members among each other.
ctl.authentication.password | a text | r | restapi's | Its password.
ctl.authentication.password_file | a text | ro | - | A file that contains the value of password.
etcd3.host | a text | r | - | host:port of one etcd server.
etcd3.hosts | a text or a list | r | - | All of them: a list, or a text with commas.
etcd3.url | a text | r | - | The same as a URL.
etcd3.proxy | a text | r | - | A proxy in front of etcd; members are not looked up.
etcd3.srv | a text | r | - | A domain whose SRV records name the servers.
etcd3.srv_suffix | a text | r | - | Suffix of the SRV records' names.
etcd3.protocol | a text | r | http | http or https.
etcd3.port | a whole number | r | 2379 | Port, where host does not have one.
etcd3.use_proxies | true or false | r | off | Keeps to hosts, without looking up the members.
etcd3.username | a text | r | - | etcd's user.
etcd3.password | a text | r | - | Its password.
etcd3.password_file | a text | ro | - | A file that contains the value of password.
etcd3.cacert | a text | r | - | Certificates of those who sign etcd's.
etcd3.cert | a text | r | - | Client certificate.
etcd3.key | a text | r | - | Its key.
consul.host | a text | a | 127.0.0.1:8500 | host:port of the Consul agent.
consul.url | a text | a | - | The same as a URL.
consul.port | a whole number | a | 8500 | Port, where host does not have one.
consul.scheme | a text | a | http | http or https.
consul.token | a text | r | - | ACL token.
consul.token_file | a text | ro | - | A file that contains the value of token.
consul.verify | true or false | r | on | Verifies the certificate of https.
consul.cacert | a text | r | - | Certificates of those who sign it.
consul.cert | a text | r | - | Client certificate.
consul.key | a text | r | - | Its key.
consul.dc | a text | a | the agent's | Datacenter.
consul.consistency | a text | a | consistent | Reads are always consistent; other values are ignored with a warning.
consul.checks | a text or a list | a | - | Health checks that end the session.
consul.register_service | true or false | a | off | Registers the member as a service, with its role as a tag.
consul.service_tags | a text or a list | a | - | Further tags of the service.
consul.service_check_interval | a text | a | 5s | How often Consul checks the service.
consul.service_check_tls_server_name | a text | a | - | Name in the certificate of the check.
zookeeper.hosts | a text or a list | a | - | host:port of the servers.
zookeeper.use_ssl | true or false | a | off | TLS.
zookeeper.verify | true or false | a | on | Verifies the servers' certificates.
zookeeper.cacert | a text | a | - | Certificates of those who sign them.
zookeeper.cert | a text | a | - | Client certificate.
zookeeper.key | a text | a | - | Its key.
zookeeper.key_password | a text | a | - | The key's password.
zookeeper.key_password_file | a text | ao | - | A file that contains the value of key_password.
zookeeper.set_acls | a mapping | a | - | ACLs of the nodes: principal to permissions.
zookeeper.auth_data | a mapping | a | - | Digest authentication: scheme to user:password.
exhibitor.hosts | a text or a list | a | - | Exhibitor's hosts.
exhibitor.port | a whole number | a | - | Exhibitor's port.
exhibitor.poll_interval | a whole number | a | 300 | How often Exhibitor is asked, in seconds.
kubernetes.labels | a mapping | a | - | Labels of the cluster's objects and Pods.
kubernetes.scope_label | a text | a | cluster-name | The label with the cluster's name.
kubernetes.namespace | a text | a | default | Kubernetes' namespace. The setting namespace, where there is one, goes before it.
kubernetes.use_endpoints | true or false | a | off | Keeps the keys in Endpoints, whose addresses the Service named like the cluster follows, instead of ConfigMaps.
kubernetes.service | a text | a | - | Without use_endpoints: a Service without a selector that follows the leader, by an EndpointSlice of that name.
kubernetes.pod_ip | a text | a | from postgresql.connect_address | The Pod's address, for the Service.
kubernetes.ports | anything | a | 5432 | The ports of the Service, with its names: a list of name, port, protocol.
kubernetes.role_label | a text | a | role | The Pods' label with the member's role.
kubernetes.leader_label_value | a text | a | primary | What it says of the leader.
kubernetes.follower_label_value | a text | a | replica | What it says of a replica.
kubernetes.standby_leader_label_value | a text | a | primary | What it says of the leader of a standby cluster.
kubernetes.tmp_role_label | a text | a | - | A second label with the role, with the values primary and replica.
kubernetes.bootstrap_labels | a mapping | a | - | Labels of a Pod while its data is made.
kubernetes.cacert | a text | a | the Pod's | Certificates of those who sign the API server's, in a Pod.
kubernetes.context | a text | a | the current one | The context of the file that KUBECONFIG names, outside of Pods.
kubernetes.retriable_http_codes | anything | i | - | It configures Patroni's retries.
kubernetes.bypass_api_service | true or false | i | off | The API server is always reached through its Service.
postgresql.listen | a text | aq | - | Addresses and port where PostgreSQL listens.
postgresql.connect_address | a text | a | from listen | host:port where clients and replicas reach it.
postgresql.proxy_address | a text | a | - | host:port of a proxy in front of it, published for discovery only.
postgresql.data_dir | a text | aq | - | The data directory.
postgresql.config_dir | a text | a | data_dir | Where postgresql.conf, pg_hba.conf and pg_ident.conf are.
postgresql.config_base_name | a text | a | postgresql | Name of the configuration file, without .conf.
postgresql.custom_conf | a text | a | - | A file that postgresql.conf includes in the place of postgresql.base.conf.
postgresql.bin_dir | a text | a | from PATH | Where PostgreSQL's programs are.
postgresql.bin_name | a mapping | a | - | Names of single programs.
postgresql.pgpass | a text | a | pgpass in pgregent.state_dir | The password file that is written for the replica's receiver.
postgresql.database | a text | a | postgres | The database that is connected to.
postgresql.krbsrvname | a text | a | - | krbsrvname in connection strings.
postgresql.use_unix_socket | true or false | a | off | Own connections go through the socket.
postgresql.use_unix_socket_repl | true or false | a | off | Own replication connections too.
postgresql.use_pg_rewind | true or false | rd | off | Rewinds a former leader that has diverged. Without it, or when it cannot be rewound, it is copied anew; what is replaced is set aside.
postgresql.use_slots | true or false | id | on | Set it in the dynamic configuration.
postgresql.parameters | a mapping | rd | - | PostgreSQL's settings. The file wins one by one, but for those that all members must agree on, which only the dynamic configuration sets.
postgresql.parameters_primary | a mapping | rd | - | The same on the primary only, over parameters.
postgresql.parameters_replica | a mapping | rd | - | The same on replicas only.
postgresql.parameters_standby_leader | a mapping | rd | - | The same on the leader of a standby cluster only.
postgresql.pg_hba | a list | rd | - | pg_hba.conf as a whole.
postgresql.pg_hba_primary | a list | rd | - | The same on the primary only, in its place.
postgresql.pg_hba_replica | a list | rd | - | The same on replicas only.
postgresql.pg_hba_standby_leader | a list | rd | - | The same on the leader of a standby cluster only.
postgresql.pg_ident | a list | rd | - | pg_ident.conf as a whole.
postgresql.pg_ident_primary | a list | rd | - | The same on the primary only, in its place.
postgresql.pg_ident_replica | a list | rd | - | The same on replicas only.
postgresql.pg_ident_standby_leader | a list | rd | - | The same on the leader of a standby cluster only.
postgresql.recovery_conf | a mapping | rd | - | Further recovery settings, such as restore_command.
postgresql.pg_ctl_timeout | a whole number | id | - | pg_ctl is not used.
postgresql.remove_data_directory_on_rewind_failure | true or false | i | - | Nothing is removed: the directory is set aside before it is copied anew.
postgresql.remove_data_directory_on_diverged_timelines | true or false | i | - | Nothing is removed: the directory is set aside before it is copied anew.
postgresql.create_replica_methods | a text or a list | rd | basebackup | How replicas get their data, in the order in which it is tried: basebackup, pgbackrest, or names of further sections of postgresql, which have a command, no_params, no_leader, keep_data, and what the command gets as arguments.
postgresql.create_replica_method | a text or a list | rd | basebackup | Another name for create_replica_methods.
postgresql.pgbackrest | a mapping | rd | - | Data for replicas from a repository of pgBackRest: stanza, and config (its file), repo (a number), options (of its restore), no_leader (also while nobody leads). With a command it is a script like any other.
postgresql.basebackup | a list of options | a | - | Options of pg_basebackup.
postgresql.rewind | a list of options | a | - | Options of pg_rewind.
postgresql.callbacks.on_start | a text | rd | - | A command line, run with on_start, role and scope when PostgreSQL has started, or ran already when the agent started.
postgresql.callbacks.on_stop | a text | rd | - | The same, when PostgreSQL was stopped.
postgresql.callbacks.on_restart | a text | rd | - | The same, when PostgreSQL was restarted without a change of role.
postgresql.callbacks.on_reload | a text | rd | - | The same, when PostgreSQL has read a changed configuration.
postgresql.callbacks.on_role_change | a text | rd | - | The same, when the role has changed.
postgresql.pre_promote | a text | rd | - | A command line that is run before a promotion, while the node holds the lease. When it fails the node gives the lease back and leaves it to others for a ttl.
postgresql.before_stop | a text | rd | - | A command line that is run before PostgreSQL is stopped in order. Its exit status does not matter. A fence does not run it.
postgresql.authentication.*.username | a text | r | - | The account.
postgresql.authentication.*.password | a text | r | - | Its password; without one pg_hba.conf or a certificate lets it in.
postgresql.authentication.*.password_file | a text | ro | - | A file that contains the value of password.
postgresql.authentication.*.sslmode | a text | r | prefer | libpq's sslmode.
postgresql.authentication.*.sslcert | a text | r | - | libpq's sslcert.
postgresql.authentication.*.sslkey | a text | r | - | libpq's sslkey.
postgresql.authentication.*.sslpassword | a text | r | - | libpq's sslpassword.
postgresql.authentication.*.sslpassword_file | a text | ro | - | A file that contains the value of sslpassword.
postgresql.authentication.*.sslrootcert | a text | r | - | libpq's sslrootcert.
postgresql.authentication.*.sslcrl | a text | r | - | libpq's sslcrl.
postgresql.authentication.*.sslcrldir | a text | r | - | libpq's sslcrldir.
postgresql.authentication.*.gssencmode | a text | r | prefer | libpq's gssencmode.
postgresql.authentication.*.channel_binding | a text | r | prefer | libpq's channel_binding.
postgresql.authentication.*.sslnegotiation | a text | r | - | libpq's sslnegotiation, from PostgreSQL 17 on.
watchdog.mode | anything | a | automatic | The watchdog device as a rung of the fence: off, automatic, required.
watchdog.device | a text | a | /dev/watchdog | The device.
watchdog.safety_margin | a whole number | a | 5 | Seconds between the device's time-out and the ttl; -1: half of the ttl.
watchdog.driver | a text | a | default | testing: a FIFO in the place of the device.
pgregent.state_dir | a text | ao | data_dir + .pgregent | Where the agent keeps its own state and the guard's socket.
pgregent.guard | a text | ao | pgregent-guard beside pgregent | The guard's program.
pgregent.forbid_dcs_commands | true or false | ao | off | Ignores the settings of the dynamic configuration that can run commands: callbacks, scripts, replica creation methods, parameters that name commands, libraries or log files, pg_hba and pg_ident. They can still be set in this file.
pgregent.timeouts.callback | a whole number | ro | 300 | Seconds that a callback may take.
pgregent.timeouts.pre_promote | a whole number | ro | 60 | Seconds that pre_promote may take, and primary_start_timeout when that is shorter.
pgregent.timeouts.before_stop | a whole number | ro | 10 | Seconds that before_stop may take; 30 at most, on a leader primary_stop_timeout.
pgregent.timeouts.copy | a whole number | ao | 1800 | Seconds for which a program that gets data may move next to none before it is ended, and the next method has its turn.
pgregent.timeouts.post_bootstrap | a whole number | bo | 3600 | Seconds that post_bootstrap may take.
vip.interface | a text | ao | - | The network interface that gets the virtual addresses, such as eth0.
vip.addresses | a list | ao | - | Virtual IP addresses, each with the length of its prefix, such as 10.0.0.5/24. They are on the machine of the primary alone. Needs the capabilities CAP_NET_ADMIN and CAP_NET_RAW.
pgbouncer.consoles | a list | ao | - | Admin consoles of the PgBouncers whose clients wait during a switchover, each as postgres://admin:password@host:6432/pgbouncer.
pgbouncer.server | a text | ao | the first address of vip | host:port at which the poolers have their server: their clients go on when it answers.
pgbouncer.pause_timeout | a whole number | ao | 1 | Seconds that transactions have to end before a switchover, which cuts longer ones off.
dns.servers | a text or a list | ao | - | host or host:port of the zone's primary DNS server, or of secondaries that forward updates to it, in the order in which they are tried.
dns.zone | a text | ao | - | The zone that has the name, such as example.com.
dns.name | a text | ao | - | The name that points at the primary, such as db.example.com.
dns.targets | a text or a list | ao | the host of postgresql.connect_address | What the name stands for while this member is the primary: its addresses (A, AAAA), or one name of it (CNAME).
dns.port | a whole number | ao | - | Makes an SRV record, with this port.
dns.ttl | a whole number | ao | 5 | Seconds for which resolvers may keep the record.
dns.key | a text | ao | - | The key that signs updates (TSIG), as for nsupdate -y: name:secret, or algorithm:name:secret.
dns.key_file | a text | ao | - | A file with the key, as tsig-keygen writes it, in the place of dns.key.
dns.tcp | true or false | ao | off | Asks over TCP, where no UDP gets through.
fence | anything | ao | automatic | required: the node does not lead unless the fence is bounded. Or a mapping with the settings below.
fence.mode | a text | ao | automatic | The same, in the mapping.
fence.cgroup | anything | ao | automatic | A cgroup of PostgreSQL's own, where one can be made: automatic, off.
fence.admission | anything | ao | off | Lets the kernel drop clients' packets after the deadline: automatic, off.
fence.pid_namespace | true or false | ao | off | A PID namespace of PostgreSQL's own. pg_ctl and the process ids that PostgreSQL reports do not work from outside then.
fence.await_agent | a whole number | ao | 1 | Seconds that the leader's agent has to come back when it was killed. Then its guard stops PostgreSQL in order, and another member leads at once, if there is one. 0: the lease runs out.
`
