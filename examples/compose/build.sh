#!/bin/sh
# Build the server and the client into bin/. They are static, so the image needs no base.
cd "$(dirname "$0")" && CGO_ENABLED=0 exec go build -buildvcs=false -o bin/ ./server ./client
