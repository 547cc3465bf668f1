/*
 * assembly.h: simulates servers that join or create a cluster by themselves (assembly.c).
 */
#ifndef SIM_ASSEMBLY_H
#define SIM_ASSEMBLY_H

/* Print the results, and return the simulator's exit status. */
int sim_assembly(void);

#endif
