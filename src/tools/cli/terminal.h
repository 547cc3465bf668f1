/*
 * terminal.h: messages, progress, prompts and interrupts.
 *
 * Only a command's result goes to standard output. Everything in this file writes to standard
 * error.
 */
#ifndef NODEDB_CLI_TERMINAL_H
#define NODEDB_CLI_TERMINAL_H

#define PRINTF_LIKE __attribute__((format(printf, 1, 2)))

/* Install the signal handlers. With quiet, report_step() and report_progress() print nothing. */
extern void terminal_init(bool quiet);

/* Return a formatted string that the caller owns. Exits if there is no memory. */
extern char *format(const char *pattern, ...) PRINTF_LIKE __attribute__((returns_nonnull));

extern void report_error(const char *pattern, ...) PRINTF_LIKE;
extern void report_warning(const char *pattern, ...) PRINTF_LIKE;
extern void report_detail(const char *pattern, ...) PRINTF_LIKE;
extern void report_hint(const char *pattern, ...) PRINTF_LIKE;
extern void report_step(const char *pattern, ...) PRINTF_LIKE;
/* For each SQL call that a server's text recommends, name the command that does the same. */
extern void report_equivalents(const char *text);
/* Say what the current step waits for. The longer the step takes, the fewer calls print a line. */
extern void report_progress(const char *text);

/* Read a line from the terminal without echoing it. Returns NULL if there is no terminal. */
extern char *prompt_secret(const char *prompt);
/* Ask a yes-or-no question if standard input is a terminal. Otherwise return true. */
extern bool prompt_confirm(const char *pattern, ...) PRINTF_LIKE;

/*
 * SIGINT, SIGTERM and SIGHUP end the program at once, until it calls interrupt_defer() before its
 * first change. From then on, the first signal only makes interrupt_pending() true, so that the
 * program can cancel its statement and clean up. A second signal ends the program.
 */
extern void interrupt_defer(void);
extern bool interrupt_pending(void);
/* Let the statements of the cleanup run. */
extern void interrupt_acknowledge(void);
/* Whether a signal has arrived, even if it was acknowledged. */
extern bool interrupt_received(void);

/* Times are in seconds on a monotonic clock. A deadline of 0 never passes. */
extern double clock_now(void);
extern double deadline_after(int seconds);
extern bool deadline_passed(double deadline);
/* Sleep, but return early if a signal arrives. */
extern void sleep_ms(int milliseconds);

#endif
