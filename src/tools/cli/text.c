/*
 * text.c: parses the text that the program receives from users and servers (text.h).
 */
#include "text.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#define WHITE_SPACE " \t\r\n"
#define UTF8_MARK "\xef\xbb\xbf"
#define DIGITS_MAX 9

int text_number(const char *text)
{
	size_t digits = strspn(text, "0123456789");

	if (digits == 0 || digits > DIGITS_MAX || text[digits] != '\0')
		return -1;
	return (int) strtol(text, NULL, 10);
}

int64_t text_time_us(const char *text)
{
	struct tm time = {0};
	struct tm zone = {0};
	const char *at = strptime(text, " %Y-%m-%d", &time);
	int day = time.tm_mday;
	int64_t us = 0;

	if (at != NULL)
		at = strptime(at + (*at == 'T'), " %H:%M", &time);
	if (at != NULL && *at == ':')
	{
		at = strptime(at, ":%S", &time);
		if (at != NULL && (*at == '.' || *at == ','))
		{
			at++;
			for (int64_t unit = 100000; *at >= '0' && *at <= '9'; unit /= 10, at++)
				us += (*at - '0') * unit;
		}
	}
	if (at != NULL)
		at = strptime(at, strstr(at, "UTC") != NULL ? " UTC " : " %z ", &zone);
	if (at == NULL || *at != '\0')
		return -1;
	us += (int64_t) (timegm(&time) - zone.tm_gmtoff) * 1000000;
	/* timegm() turns February 30 into a day in March. */
	return time.tm_mday == day ? us : -1;
}

char *text_trim(char *text)
{
	char *end;

	text += strspn(text, WHITE_SPACE);
	end = text + strlen(text);
	while (end > text && strchr(WHITE_SPACE, end[-1]) != NULL)
		end--;
	*end = '\0';
	return text;
}

size_t text_from_utf16(char *bytes, size_t length)
{
	size_t kept = 0;

	if (length < 2 || (memcmp(bytes, "\xff\xfe", 2) != 0 && memcmp(bytes, "\xfe\xff", 2) != 0))
		return length;
	for (size_t i = 2; i < length; i++)
		if (bytes[i] != '\0')
			bytes[kept++] = bytes[i];
	return kept;
}

char *text_token(char *text)
{
	char *token = text_trim(
		strncmp(text, UTF8_MARK, strlen(UTF8_MARK)) == 0 ? text + strlen(UTF8_MARK) : text);
	char *end = token;

	while (*end > ' ' && *end <= '~')
		end++;
	if (*end != '\0')
		return NULL;
	if (end - token >= 2 && strchr("\"'", *token) != NULL && end[-1] == *token)
	{
		token++;
		*--end = '\0';
	}
	return end > token ? token : NULL;
}

char *text_host(char *address)
{
	bool bracketed = address[0] == '[';
	char *end = strrchr(address, bracketed ? ']' : ':');

	if (end != NULL)
		*end = '\0';
	return address + bracketed;
}

/* node_properties_remedy() in the server writes this hint, and quotes the values in it. */
char *text_create_database(char *hint)
{
	static const char start[] = "Recreate the database: ";
	static const char ending[] = "; then CREATE EXTENSION nodedb in it, and join again.";
	size_t length = strlen(hint);
	char *command;
	bool quoted = false;

	if (strncmp(hint, start, strlen(start)) != 0 || length < strlen(ending) ||
		strcmp(hint + length - strlen(ending), ending) != 0)
		return NULL;
	hint[length - strlen(ending)] = '\0';
	/* Skip the DROP DATABASE command, in which a quoted name can contain a semicolon. */
	for (command = hint; *command != '\0' && (quoted || *command != ';'); command++)
		quoted ^= *command == '"';
	if (strncmp(command, "; CREATE DATABASE ", strlen("; CREATE DATABASE ")) != 0)
		return NULL;
	return command + strlen("; ");
}

/* Append one name as an array element. Returns the text after it, or NULL if it is malformed. */
static const char *copy_name(const char *from, char **to)
{
	bool quoted = *from == '"';
	const char *start = from + quoted;

	*(*to)++ = '"';
	for (from = start; *from != '\0'; from++)
	{
		if (quoted ? from[0] == '"' && from[1] != '"' : strchr(",\"" WHITE_SPACE, *from) != NULL)
			break;
		from += *from == '"';
		if (*from == '"' || *from == '\\')
			*(*to)++ = '\\';
		*(*to)++ = *from;
	}
	*(*to)++ = '"';
	return from == start || (quoted && *from != '"') ? NULL : from + quoted;
}

char *text_name_array(const char *list)
{
	/* The worst case is a name of one backslash, which needs four bytes. */
	char *array = malloc(4 * strlen(list) + sizeof("{\"\"}"));
	char *to = array;
	bool expects_name;

	if (array == NULL)
		return NULL;
	*to++ = '{';
	list += strspn(list, WHITE_SPACE);
	expects_name = *list != '\0';
	while (expects_name && (list = copy_name(list + strspn(list, WHITE_SPACE), &to)) != NULL)
	{
		list += strspn(list, WHITE_SPACE);
		expects_name = *list == ',';
		if (expects_name)
			*to++ = *list++;
	}
	if (list == NULL || *list != '\0')
	{
		free(array);
		return NULL;
	}
	memcpy(to, "}", sizeof("}"));
	return array;
}

char *text_one_line(char *text)
{
	for (char *c = text; *c != '\0'; c++)
		if ((unsigned char) *c < ' ' || *c == '\177')
			*c = '?';
	return text;
}
