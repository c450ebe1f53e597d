# Prometheus configuration for a cluster that "pgregent init" has created.
#
# Copy ca.crt and monitor.password from /var/lib/pgregent/NAME/pki on a data member, and alerts.yml, into the directory
# of this file. Only Prometheus should be able to read the password. Copy ca.crt again when the CA is replaced.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: pgregent
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: ca.crt
    basic_auth:
      username: monitor
      password_file: monitor.password
    static_configs:
      # List every data member by the host that "pgregent list" shows, because its certificate is valid for that host.
      # A witness has no metrics; the data members report its loss.
      - targets: ["10.0.0.1:8008", "10.0.0.2:8008", "10.0.0.3:8008"]
