# Three PostgreSQL servers, whose leader holds a lease in etcd. Commits wait for a synchronous replica.
x-splitbrain:
  nodes: [pg1, pg2, pg3]
  port: 5432
  data: [/var/lib/postgresql/data]
  client: {service: tools, command: [/usr/bin/python3, /client.py, patroni]}
  operation_timeout_s: 3
  startup_timeout_s: 120
  recovery_timeout_s: 120
x-image: &image
  build: {context: ., args: [BASE]}
x-node: &node
  <<: *image
  user: postgres
  depends_on: [etcd]
  command:
    - sh
    - -c
    - >-
      export PATH=$$(echo /usr/lib/postgresql/*/bin):$$PATH PATRONI_NAME=$$(hostname);
      PATRONI_RESTAPI_CONNECT_ADDRESS=$$PATRONI_NAME:8008 PATRONI_POSTGRESQL_CONNECT_ADDRESS=$$PATRONI_NAME:5432
      exec patroni /patroni.yml
  configs: [{source: patroni, target: /patroni.yml}]
services:
  etcd:
    <<: *image
    command: etcd --data-dir /tmp/etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd:2379
  pg1: {<<: *node, hostname: pg1}
  pg2: {<<: *node, hostname: pg2}
  pg3: {<<: *node, hostname: pg3}
  tools: {<<: *image, command: sleep infinity, volumes: ["./client.py:/client.py:ro"]}
configs:
  patroni:
    content: |
      scope: test
      restapi: {listen: "0.0.0.0:8008"}
      etcd3: {hosts: "etcd:2379"}
      bootstrap:
        dcs:
          ttl: 12
          loop_wait: 2
          retry_timeout: 4
          synchronous_mode: true
          synchronous_mode_strict: true
          postgresql: {use_pg_rewind: true, parameters: {wal_log_hints: "on"}}
        pg_hba: [host all all 0.0.0.0/0 trust, host replication all 0.0.0.0/0 trust]
      postgresql:
        listen: "0.0.0.0:5432"
        data_dir: /var/lib/postgresql/data
        pgpass: /tmp/pgpass
        authentication: {superuser: {username: postgres}, replication: {username: replicator}}
