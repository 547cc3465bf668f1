/*
 * fuzz_cli_text.c: any bytes as a number, a join token, an address, a list of names and a hint for
 * the nodedb program.
 */
#include "../../src/tools/cli/text.h"

#include "fuzz.h"

#include <stdlib.h>
#include <string.h>

static void check_number(char *text)
{
	int number = text_number(text);

	MUST(number == -1 || (number >= 0 && number == strtol(text, NULL, 10)));
}

static void check_token(char *text)
{
	char *token;

	text[text_from_utf16(text, strlen(text))] = '\0';
	token = text_token(text);
	MUST(token == NULL || (token[0] != '\0' && strpbrk(token, " \t\r\n") == NULL));
}

static void check_host(char *text)
{
	size_t length = strlen(text);

	MUST(strlen(text_host(text)) <= length);
}

static void check_hint(char *text)
{
	char *command = text_create_database(text);

	MUST(command == NULL || strncmp(command, "CREATE DATABASE ", strlen("CREATE DATABASE ")) == 0);
}

static void check_names(char *text)
{
	char *array = text_name_array(text);

	MUST(array == NULL || (array[0] == '{' && array[strlen(array) - 1] == '}'));
	free(array);
}

static void check_time(char *text)
{
	MUST(text_time_us(text) < 0 || strchr(text, ':') != NULL);
}

static void check_one_line(char *text)
{
	MUST(strpbrk(text_one_line(text), "\r\n\033") == NULL);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static void (*const checks[])(char *) = {check_number, check_token,	   check_host, check_hint,
											 check_names,  check_one_line, check_time};

	for (size_t i = 0; i < sizeof(checks) / sizeof(checks[0]); i++)
	{
		char *text = strndup(size > 0 ? (const char *) data : "", size);

		MUST(text != NULL);
		checks[i](text);
		free(text);
	}
	return 0;
}
