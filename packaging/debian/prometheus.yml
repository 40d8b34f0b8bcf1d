# For prometheus.yml. `payswitch init --staff ...,prometheus=viewer` creates the certificate.
# To add it later: /usr/share/doc/payswitch/back-office/staff.md
rule_files: [/usr/share/payswitch/alerts.yml]
scrape_configs:
  - job_name: payswitch
    scrape_interval: 5s
    scheme: https
    tls_config:
      ca_file: ca.pem
      cert_file: prometheus.pem
      key_file: prometheus.key
    static_configs:
      - targets: ["SITE-1:7403", "SITE-2:7403", "SITE-3:7403"]
  # Standalone `payswitch http` servers, whose http.metrics_from must list this machine. The job
  # above covers those inside sites.
  - job_name: payswitch-http
    scrape_interval: 5s
    scheme: https # http, if they have no http.cert
    static_configs:
      - targets: [] # ["SERVER-1:7406", "SERVER-2:7406"]
