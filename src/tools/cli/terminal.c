/*
 * terminal.c: messages, progress, prompts and interrupts (terminal.h).
 */
#include "terminal.h"

#include "cli.h"

#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <termios.h>
#include <time.h>
#include <unistd.h>

#define PROGRESS_SECONDS_MAX 30

static bool is_quiet;
static double step_began;
static double last_line_at;
static char *last_progress;

static volatile sig_atomic_t deferring;
static volatile sig_atomic_t signaled;
static bool acknowledged;

/* The terminal whose echo is off, or -1, and its settings before that. */
static volatile sig_atomic_t silent_terminal = -1;
static struct termios saved_settings;

/* ---- interrupts and time ---- */

static void handle_signal(int number)
{
	(void) number;
	if (deferring && !signaled)
	{
		signaled = true;
		return;
	}
	if (silent_terminal >= 0)
		tcsetattr(silent_terminal, TCSANOW, &saved_settings);
	_exit(EXIT_INTERRUPTED);
}

/* A closed pipe must not end a command halfway. Unlike SIG_IGN, a handler is not inherited. */
static void ignore_signal(int number)
{
	(void) number;
}

void terminal_init(bool quiet)
{
	static const int signals[] = {SIGINT, SIGTERM, SIGHUP};
	struct sigaction action = {.sa_handler = handle_signal};

	is_quiet = quiet;
	step_began = last_line_at = clock_now();
	for (size_t i = 0; i < sizeof(signals) / sizeof(signals[0]); i++)
	{
		struct sigaction inherited;

		/* Respect nohup. */
		sigaction(signals[i], NULL, &inherited);
		if (signals[i] != SIGHUP || inherited.sa_handler != SIG_IGN)
			sigaction(signals[i], &action, NULL);
	}
}

void interrupt_defer(void)
{
	struct sigaction action = {.sa_handler = ignore_signal};

	sigaction(SIGPIPE, &action, NULL);
	deferring = true;
}

bool interrupt_pending(void)
{
	return signaled && !acknowledged;
}

void interrupt_acknowledge(void)
{
	acknowledged = signaled;
}

bool interrupt_received(void)
{
	return signaled;
}

double clock_now(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (double) now.tv_sec + (double) now.tv_nsec / 1e9;
}

double deadline_after(int seconds)
{
	return seconds == 0 ? 0 : clock_now() + seconds;
}

bool deadline_passed(double deadline)
{
	return deadline != 0 && clock_now() >= deadline;
}

void sleep_ms(int milliseconds)
{
	poll(NULL, 0, milliseconds);
}

/* ---- messages ---- */

char *format(const char *pattern, ...)
{
	va_list arguments;
	char *text;
	int length;

	va_start(arguments, pattern);
	length = vasprintf(&text, pattern, arguments);
	va_end(arguments);
	if (length < 0)
	{
		report_error("out of memory");
		exit(EXIT_FAILED);
	}
	return text;
}

#define PRINT_MESSAGE(prefix, pattern, suffix)                                                     \
	do                                                                                             \
	{                                                                                              \
		va_list arguments;                                                                         \
                                                                                                   \
		fflush(stdout);                                                                            \
		fputs(prefix, stderr);                                                                     \
		va_start(arguments, pattern);                                                              \
		vfprintf(stderr, pattern, arguments);                                                      \
		va_end(arguments);                                                                         \
		fputs(suffix, stderr);                                                                     \
	} while (0)

void report_error(const char *pattern, ...)
{
	PRINT_MESSAGE("nodedb: error: ", pattern, "\n");
}

void report_warning(const char *pattern, ...)
{
	PRINT_MESSAGE("nodedb: warning: ", pattern, "\n");
}

void report_detail(const char *pattern, ...)
{
	PRINT_MESSAGE("nodedb: detail: ", pattern, "\n");
}

void report_hint(const char *pattern, ...)
{
	PRINT_MESSAGE("nodedb: hint: ", pattern, "\n");
}

void report_equivalents(const char *text)
{
	static const char *const equivalents[][3] = {
		/* in the server's text, its name in the hint, the command */
		{"init_cluster(", "init_cluster()", "init"},
		{"join_cluster(", "join_cluster()", "join"},
		{"replaces => ", "replaces", "join --replaces NODE"},
		{"nodedb.rebuild()", "rebuild()", "rebuild"},
		{"discard_own => true", "discard_own", "rebuild --discard-own"},
		{"drain_node(", "drain_node()", "drain NODE"},
		{"resume_node(", "resume_node()", "resume NODE"},
		{"remove_node(", "remove_node()", "remove NODE"},
		{"decommission_node(", "decommission_node()", "remove NODE"},
		{"local_databases", "local_databases", "init --local-databases LIST"},
		{"nodedb.status()", "status()", "status"},
	};

	for (size_t i = 0; i < sizeof(equivalents) / sizeof(equivalents[0]); i++)
		if (strstr(text, equivalents[i][0]) != NULL)
			report_hint("The command for %s is \"nodedb %s\".", equivalents[i][1],
						equivalents[i][2]);
}

void report_step(const char *pattern, ...)
{
	step_began = last_line_at = clock_now();
	free(last_progress);
	last_progress = NULL;
	if (!is_quiet)
		PRINT_MESSAGE("nodedb: ", pattern, "\n");
}

void report_progress(const char *text)
{
	double now = clock_now();
	double silence = now - last_line_at;
	bool changed = last_progress == NULL || strcmp(text, last_progress) != 0;
	bool due = changed && silence >= 1 && silence >= (now - step_began) / 10;

	if (is_quiet || (!due && silence < PROGRESS_SECONDS_MAX))
		return;
	fprintf(stderr, "nodedb: waiting (%.0f s): %s\n", now - step_began, text);
	last_line_at = now;
	free(last_progress);
	last_progress = format("%s", text);
}

/* ---- prompts ---- */

static char *read_line(FILE *from)
{
	char *line = NULL;
	size_t size = 0;

	if (getline(&line, &size, from) < 0)
	{
		free(line);
		return NULL;
	}
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): getline() terminates the line */
	line[strcspn(line, "\r\n")] = '\0';
	return line;
}

char *prompt_secret(const char *prompt)
{
	FILE *terminal = fopen("/dev/tty", "r+e");
	struct termios settings;
	char *line = NULL;

	if (terminal == NULL)
		return NULL;
	if (tcgetattr(fileno(terminal), &saved_settings) == 0)
	{
		settings = saved_settings;
		settings.c_lflag &= ~(tcflag_t) ECHO;
		silent_terminal = fileno(terminal);
		tcsetattr(fileno(terminal), TCSAFLUSH, &settings);
		dprintf(fileno(terminal), "%s", prompt);
		line = read_line(terminal);
		tcsetattr(fileno(terminal), TCSANOW, &saved_settings);
		silent_terminal = -1;
		dprintf(fileno(terminal), "\n");
	}
	fclose(terminal);
	return line;
}

bool prompt_confirm(const char *pattern, ...)
{
	char *answer;
	bool confirmed;

	if (!isatty(STDIN_FILENO))
		return true;
	PRINT_MESSAGE("", pattern, " [y/N] ");
	answer = read_line(stdin);
	confirmed = answer != NULL && (strcasecmp(answer, "y") == 0 || strcasecmp(answer, "yes") == 0);
	free(answer);
	if (!confirmed)
		report_error("not confirmed, so nothing was changed");
	return confirmed;
}
