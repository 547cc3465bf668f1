/*
 * channel_threshold.h: the setting that decides when a session begins to use channels
 * (scale/remote/link_offer.c).
 */
#ifndef NODEDB_CHANNEL_THRESHOLD_H
#define NODEDB_CHANNEL_THRESHOLD_H

extern int nodedb_channel_threshold;

#endif
