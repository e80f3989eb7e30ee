/** The labels that Docker Swarm and Shoal give to the container of a task. */

export const nodeIdLabel = 'com.docker.swarm.node.id';
export const taskIdLabel = 'com.docker.swarm.task.id';
export const taskNameLabel = 'com.docker.swarm.task.name';
export const serviceIdLabel = 'com.docker.swarm.service.id';
