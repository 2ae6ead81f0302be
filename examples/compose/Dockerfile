# Run ./build.sh first.
FROM scratch
COPY bin/server /server
WORKDIR /data
ENTRYPOINT ["/server"]
