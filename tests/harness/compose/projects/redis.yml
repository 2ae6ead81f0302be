# A Redis Cluster in which each node has a port of its own, and which a job forms.
x-splitbrain:
  nodes: [redis1, redis2, redis3]
  port: {redis1: 7001, redis2: 7002, redis3: 7003}
  client: {service: tools, command: [/usr/bin/python3, /client.py, redis]}
  operation_timeout_s: 3
x-image: &image
  build: {context: ., args: [BASE]}
x-node: &node
  <<: *image
  entrypoint: redis-server --cluster-enabled yes --protected-mode no --dir /data --appendonly yes --appendfsync always
  working_dir: /data
  volumes: [/data]
services:
  redis1: {<<: *node, command: --port 7001, ports: ["7001:7001"]}
  redis2: {<<: *node, command: --port 7002, ports: ["7002:7002"]}
  redis3: {<<: *node, command: --port 7003, ports: ["7003:7003"]}
  create:
    <<: *image
    depends_on: [redis1, redis2, redis3]
    command: sh -c 'sleep 3 && redis-cli --cluster create redis1:7001 redis2:7002 redis3:7003 --cluster-yes'
  tools: {<<: *image, command: sleep infinity, volumes: ["./client.py:/client.py:ro"]}
