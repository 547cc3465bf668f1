/*
 * plugin.h: checks an output plugin before a slot is created with it.
 */
#ifndef NODEDB_DECODING_PLUGIN_H
#define NODEDB_DECODING_PLUGIN_H

/* Raise an error if this node cannot decode with the plugin. */
extern void plugin_check(const char *plugin);

#endif
