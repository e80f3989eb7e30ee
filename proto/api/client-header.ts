/** `shoal` sends its release in this header with every request, also for its dashboard. Managers apply Shoal's defaults to its services, and Swarm's to those of other clients. */
export const clientHeader = 'shoal-client';
