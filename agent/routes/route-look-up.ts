/** The rules that find a request's route in HAProxy. Pure. In: the variable with the host name. Out: rules that set `txn.site` and `txn.backend`. */
import { files } from './haproxy-files.ts';

/** `txn.site` is the host name, or its wildcard if the name has no route at all. The maps of certificates and restricted paths have that key. */
export function routeLookUp(folder: string, phase: string, host: string, condition: string): string {
  const backend = `var(txn.site),concat(,txn.path,/),map_beg(${folder}/${files.routes})`;
  const isUnknown = `${condition} !{ var(txn.backend) -m found }`;
  return `  ${phase} set-var(txn.site) var(${host}) if ${condition}
  ${phase} set-var(txn.backend) ${backend} if ${condition}
  ${phase} set-var(txn.site) 'var(${host}),regsub("^[a-z0-9_-]+[.]","*.")' if ${isUnknown}
  ${phase} set-var(txn.backend) ${backend} if ${isUnknown}`;
}
