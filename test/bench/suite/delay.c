/*
 * delay.c: a delay line. `delay PORT` accepts connections on the listening socket that is its
 * standard input, and forwards them to that loopback port. It holds all data for
 * Hardware.one_way_us in each direction, and does not limit the bandwidth. It exits with its
 * parent.
 */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>

#include "hardware.h"

typedef struct Packet
{
	struct Packet *next;
	uint64_t due_us;
	size_t len; /* 0 means that the sender has closed the connection */
	char bytes[];
} Packet;

typedef struct Direction
{
	int from;
	int to;
} Direction;

static Hardware *hardware;

static void *allocate(size_t size)
{
	void *memory = malloc(size);

	if (memory == NULL)
		abort();
	return memory;
}

static Packet *receive_packet(int fd)
{
	char bytes[1 << 16];
	ssize_t received = read(fd, bytes, sizeof(bytes));
	size_t len = received < 0 ? 0 : received;
	Packet *packet = allocate(sizeof(Packet) + len);

	memcpy(packet->bytes, bytes, len);
	packet->next = NULL;
	packet->due_us = now_us() + hardware->one_way_us;
	packet->len = len;
	return packet;
}

static void *forward_data(void *argument)
{
	const Direction *direction = argument;
	struct pollfd input = {direction->from, POLLIN, 0};
	Packet *first = NULL;
	Packet **end = &first;

	while (input.fd >= 0 || first != NULL)
	{
		uint64_t now = now_us();
		struct timespec timeout =
			timespec_from_us(first != NULL && first->due_us > now ? first->due_us - now : 0);

		if (ppoll(&input, 1, first == NULL ? NULL : &timeout, NULL) > 0)
		{
			*end = receive_packet(input.fd);
			if ((*end)->len == 0)
				input.fd = -1;
			end = &(*end)->next;
		}
		while (first != NULL && first->due_us <= now_us())
		{
			Packet *due = first;

			if (due->len == 0 || send(direction->to, due->bytes, due->len, MSG_NOSIGNAL) < 0)
				shutdown(direction->to, SHUT_RDWR);
			first = due->next;
			if (first == NULL)
				end = &first;
			free(due);
		}
	}
	return NULL;
}

static void *serve_connection(void *argument)
{
	Direction *forward = argument;
	Direction backward = {forward->to, forward->from};
	pthread_t other;

	if (pthread_create(&other, NULL, forward_data, &backward) != 0)
		abort();
	forward_data(forward);
	pthread_join(other, NULL);
	close(forward->from);
	close(forward->to);
	free(forward);
	return NULL;
}

int main(int argc, char **argv)
{
	struct sockaddr_in target = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
	int on = 1;

	hardware = hardware_map();
	if (argc != 2 || hardware == NULL)
		return 2;
	target.sin_port = htons(atoi(argv[1]));
	prctl(PR_SET_PDEATHSIG, SIGKILL);
	prctl(PR_SET_TIMERSLACK, 1000);
	for (;;)
	{
		int client = accept(STDIN_FILENO, NULL, NULL);
		int server = socket(AF_INET, SOCK_STREAM, 0);
		Direction *direction;
		pthread_t thread;

		if (client < 0 || server < 0)
			return 1;
		setsockopt(client, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
		setsockopt(server, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
		if (connect(server, (struct sockaddr *) &target, sizeof(target)) != 0)
			shutdown(client, SHUT_RDWR);
		direction = allocate(sizeof(Direction));
		*direction = (Direction){client, server};
		if (pthread_create(&thread, NULL, serve_connection, direction) != 0)
			abort();
		pthread_detach(thread);
	}
}
