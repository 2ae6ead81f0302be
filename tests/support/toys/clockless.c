/* Durable registers that read a clock only when they start, as most runtimes do. Speaks as flawed_cluster.py does. */
#include <arpa/inet.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static void store(const char *path, const char *value) {
    int file = open("data/new", O_WRONLY | O_CREAT | O_TRUNC, 0644), directory = open("data", O_RDONLY);
    if (write(file, value, strlen(value)) < 0 || fsync(file) || rename("data/new", path) || fsync(directory)) exit(1);
    close(file), close(directory);
}

int main(int count, char **arguments) {
    int one = 1, listener = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in address = {AF_INET, htons(atoi(arguments[1]))};
    srand(time(0));
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    if (bind(listener, (void *)&address, sizeof address) || listen(listener, 64)) return 1;
    for (;;) {
        char line[200] = "", value[100] = "null", path[100] = "data/";
        int client = accept(listener, 0, 0), file;
        if (read(client, line, sizeof line - 1) > 0) {
            if (sscanf(line, "[\"write\", %20[0-9], %90[^]]", path + 5, value) == 2) {
                store(path, value);
            } else if (sscanf(line, "[\"read\", %20[0-9]", path + 5) == 1 && (file = open(path, O_RDONLY)) >= 0) {
                value[read(file, value, 90)] = 0, close(file);
            }
            strcat(value, "\n"), send(client, value, strlen(value), MSG_NOSIGNAL);
        }
        close(client);
    }
}
