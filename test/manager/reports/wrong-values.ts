/** What the tests of nodes' reports share. */

/** Any quoting or line that this text breaks out of leaves `injected` as a word of its own. */
export const injection = `a b'"\n; injected $(x)`;

/** wrong-reports.test.ts shows that a worker is refused by each of these methods. */
export const managersOnly =
  /^(Raft|Membership|Forward|DataPlanes|ManagerAddress|WallClock|Logs)\/|\/(GetUnlockKey|Summon|History|Ask|CheckHosts|PruneImages|PlanCleanup|ReadRouteLog|Reboot|CheckPromotion)$/;
