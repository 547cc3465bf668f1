/*
 * wire_traits.c: the node properties (traits) that must match across the cluster, as lines of "name
 * TAB value".
 *
 * Only the host knows what a name means, such as an encoding or a library version. If a name starts
 * with '~', a mismatch is reported but does not prevent a join.
 */
#include <string.h>

#include "wire.h"

/*
 * Split the line at `at` into name and value. Returns the start of the next line, or NULL if there
 * is no line at `at`.
 */
static const char *split_line(const char *at, const char **value, const char **end)
{
	*end = strchr(at, '\n');
	*value = *end != NULL ? memchr(at, '\t', (size_t) (*end - at)) : NULL;
	return *value != NULL ? *end + 1 : NULL;
}

bool wire_traits_valid(const char *traits)
{
	const char *value;
	const char *end;

	while (*traits != '\0')
	{
		const char *next = split_line(traits, &value, &end);

		if (next == NULL || value == traits || value - traits >= WIRE_TRAIT_MAX ||
			end - value > WIRE_TRAIT_MAX)
			return false;
		traits = next;
	}
	return true;
}

static void copy_field(char out[WIRE_TRAIT_MAX], const char *from, const char *to)
{
	size_t len = (size_t) (to - from);

	if (len >= WIRE_TRAIT_MAX)
		len = WIRE_TRAIT_MAX - 1;
	memcpy(out, from, len);
	out[len] = '\0';
}

bool wire_trait_next(const char **at, WireTrait *out)
{
	const char *value;
	const char *end;
	const char *next = split_line(*at, &value, &end);

	if (next == NULL)
		return false;
	copy_field(out->name, *at, value);
	copy_field(out->value, value + 1, end);
	*at = next;
	return true;
}

bool wire_trait_find(const char *traits, const char *name, WireTrait *out)
{
	while (wire_trait_next(&traits, out))
		if (strcmp(out->name, name) == 0)
			return true;
	return false;
}

bool wire_trait_differs(const char **at, const char *others, WireTrait *mine, WireTrait *other)
{
	while (wire_trait_next(at, mine))
		if (wire_trait_find(others, mine->name, other) && strcmp(mine->value, other->value) != 0)
			return true;
	return false;
}

bool wire_trait_add(char traits[WIRE_TRAITS_MAX], const WireTrait *t)
{
	size_t at = strlen(traits);
	size_t name = strlen(t->name);
	size_t value = strlen(t->value);

	if (at + name + value + 3 > WIRE_TRAITS_MAX)
		return false;
	memcpy(traits + at, t->name, name);
	traits[at + name] = '\t';
	memcpy(traits + at + name + 1, t->value, value);
	memcpy(traits + at + name + 1 + value, "\n", 2);
	return true;
}
