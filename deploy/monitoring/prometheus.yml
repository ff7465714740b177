# Scrapes one raft-kv cluster and evaluates its alerts.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job per cluster. The alerts expect its name to start with "raft-kv".
  - job_name: raft-kv
    static_configs:
      - targets: [localhost:8001, localhost:8002, localhost:8003]
    # For nodes with TLS, uncomment these lines. The files come from
    # `raft-cli certs client CERTS_DIR prometheus --monitor --out /etc/prometheus/raft-kv`.
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/raft-kv/ca.crt
    #   cert_file: /etc/prometheus/raft-kv/client.prometheus.crt
    #   key_file: /etc/prometheus/raft-kv/client.prometheus.key
