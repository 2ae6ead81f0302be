ARG BASE
FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends postgresql-common \
 && echo 'create_main_cluster = false' >>/etc/postgresql-common/createcluster.conf \
 && apt-get install -y --no-install-recommends \
    etcd-server patroni postgresql python3-etcd python3-psycopg2 python3-redis redis-server \
 && rm -rf /var/lib/apt/lists/*
