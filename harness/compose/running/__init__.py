"""Run the rewritten copy of a Compose project. Start reading at `environment`, which uses the other modules.

images, dockerfile, subnet   what must exist before the first container
containers, calls            ask the engine about the services
readiness, lasting, sockets  when the project is ready for clients
data, viewers, view_monitor  the nodes' data, and the other services that mount it
sealing                      the user's read-only directories, without their sockets
clients, ports               how clients reach the nodes
helpers                      which of the other services matter to the verdict
"""
