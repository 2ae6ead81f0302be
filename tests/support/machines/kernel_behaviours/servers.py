"""The servers and clients of the standard library."""

import socket
import socketserver
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer
from urllib.request import ProxyHandler, build_opener
from xmlrpc.client import ServerProxy
from xmlrpc.server import SimpleXMLRPCServer

from observe import (
    ANY_PORT,
    LONG_S,
    SHORT_S,
    behaviour,
    bound,
    cleanup,
    in_thread,
    listening,
    outcome,
    own,
    read_to_end,
)


def serve(server):
    """Run a server until the behaviour ends, and return its address."""
    in_thread(own(server).serve_forever, SHORT_S / 4)
    cleanup.callback(server.shutdown)
    return server.server_address


def url(address):
    return "http://{}:{}".format(*address)


class HttpHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).upper()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@behaviour
def http_with_urllib():
    address, opener = url(serve(HTTPServer(ANY_PORT, HttpHandler))), build_opener(ProxyHandler({}))
    with opener.open(address, b"body", LONG_S) as response:
        answer = response.status, response.read()
    return answer, outcome(opener.open, address, timeout=LONG_S)  # the server has no GET


@behaviour
def http_keep_alive():
    address = serve(ThreadingHTTPServer(ANY_PORT, HttpHandler))
    connection, bodies, sources = own(closing(HTTPConnection(*address, timeout=LONG_S))), [], set()
    for body in (b"one", b"two"):
        connection.request("POST", "/", body)
        bodies.append(connection.getresponse().read())
        sources.add(connection.sock.getsockname())
    return bodies, len(sources)


@behaviour
def http_timeout():
    connection = own(closing(HTTPConnection(*listening().getsockname(), timeout=LONG_S)))
    connection.request("GET", "/")
    connection.sock.settimeout(SHORT_S)
    return outcome(connection.getresponse)


@behaviour
def threading_tcp_server():
    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            self.wfile.write(self.rfile.readline().upper())

    address = serve(socketserver.ThreadingTCPServer(ANY_PORT, Handler))
    clients, answers = [own(socket.create_connection(address, LONG_S)) for _ in range(3)], []
    for client in reversed(clients):  # the last is served while the others are silent
        client.sendall(b"line\n")
        answers.append(read_to_end(client))
    return answers


@behaviour
def udp_server():
    class Handler(socketserver.DatagramRequestHandler):
        def handle(self):
            self.wfile.write(self.rfile.read().upper())

    client = bound(socket.SOCK_DGRAM)
    client.settimeout(LONG_S)
    client.sendto(b"ping", serve(socketserver.UDPServer(ANY_PORT, Handler)))
    return client.recv(9)


@behaviour
def xmlrpc():
    server = SimpleXMLRPCServer(ANY_PORT, logRequests=False)
    server.register_function(divmod)
    proxy = own(ServerProxy(url(serve(server))))
    return proxy.divmod(7, 2), outcome(proxy.divmod, 1, 0)
