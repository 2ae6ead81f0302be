x-splitbrain:
  nodes: [kv1, kv2, kv3]
  port: 7000
  client: [./bin/client]

x-node: &node
  build: .
  restart: unless-stopped
  environment:
    KV_PEERS: kv1:7000,kv2:7000,kv3:7000
    KV_BUG: ${KV_BUG:-} # local-reads or no-sync
  healthcheck:
    test: [CMD, /server, health]

services:
  kv1:
    <<: *node
    volumes: [kv1:/data]
    ports: ["127.0.0.1:27001:7000"]
  kv2:
    <<: *node
    volumes: [kv2:/data]
  kv3:
    <<: *node
    volumes: [kv3:/data]

volumes:
  kv1:
  kv2:
  kv3:
