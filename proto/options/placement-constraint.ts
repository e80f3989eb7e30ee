/**
 * Placement constraints: `key == value` and `key != value` on properties of a node. Used by the scheduler (where a
 * task may run) and the orchestrator (whether it may stay there).
 *
 * The rules are SwarmKit's: keys and values are compared case-insensitively, names of labels exactly; a label that
 * a node lacks counts as an empty value; an unknown key matches no node.
 */
import type { ClusterNode, Labels, ServiceSpec } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import { projectServiceLabel } from '../syntax/host-directory.ts';
import { contains, parseSubnet, parseUnmapped, type Subnet } from '../syntax/ip-address.ts';

export interface Constraint {
  readonly key: string;
  readonly operator: '==' | '!=';
  readonly value: string;
}

const operators = ['==', '!='] as const;
const keyPattern = /^[a-z_][a-z0-9\-_.]+$/i;
const valuePattern = /^[a-z0-9:\-_\s.*()?+[\]\\^$|/]+$/i;
const nodeLabelPrefix = 'node.labels.';
const engineLabelPrefix = 'engine.labels.';

/** Parses `expressions`. Throws ShoalError 'invalid-argument' on the first invalid one. */
export function parseConstraints(expressions: readonly string[] | undefined): Constraint[] {
  return (expressions ?? []).map(parseConstraint);
}

function parseConstraint(expression: string): Constraint {
  const operator = operators.find((candidate) => expression.includes(candidate));
  if (operator === undefined) {
    throw invalid(expression, `it needs an operator: ${operators.join(', ')}, as in node.role==manager`);
  }
  const at = expression.indexOf(operator);
  const key = expression.slice(0, at).trim();
  const value = expression.slice(at + operator.length).trim();
  if (!keyPattern.test(key)) throw invalid(expression, `key '${key}' is invalid`);
  if (!valuePattern.test(value)) throw invalid(expression, `value '${value}' is invalid`);
  return { key, operator, value };
}

function invalid(expression: string, reason: string): ShoalError {
  return new ShoalError('invalid-argument', `invalid placement constraint "${expression}": ${reason}`);
}

export function matchesConstraints(constraints: readonly Constraint[], node: ClusterNode): boolean {
  return constraints.every((constraint) => matches(constraint, node));
}

export function firstViolated(constraints: readonly Constraint[], node: ClusterNode): Constraint | undefined {
  return constraints.find((constraint) => !matches(constraint, node));
}

/** The first constraint that `node` does not satisfy, with the reason; undefined when it satisfies all. */
export function explainConstraints(
  constraints: readonly Constraint[],
  node: ClusterNode,
): string | undefined {
  const failed = firstViolated(constraints, node);
  if (!failed) return undefined;
  const wanted = describeConstraint(failed);
  if (isAddress(failed.key)) {
    if (parseRange(failed.value) === undefined) return `${wanted} is not an address or subnet`;
    return `${wanted}, but the node's address is "${node.Status.Addr}"`;
  }
  const actual = nodeValue(failed.key, node);
  if (actual === undefined) return `${wanted} uses an unknown key`;
  return actual === '' ? `${wanted}, but it is not set` : `${wanted}, but it is "${actual}"`;
}

/** A constraint as users write it. */
export function describeConstraint(constraint: Constraint): string {
  return `${constraint.key}${constraint.operator}${constraint.value}`;
}

function matches(constraint: Constraint, node: ClusterNode): boolean {
  const wantsEqual = constraint.operator === '==';
  if (isAddress(constraint.key)) {
    const range = parseRange(constraint.value);
    const address = parseUnmapped(node.Status.Addr);
    return range !== undefined && (address !== undefined && contains(range, address)) === wantsEqual;
  }
  const actual = nodeValue(constraint.key, node);
  return actual !== undefined && (fold(actual) === fold(constraint.value)) === wantsEqual;
}

function isAddress(key: string): boolean {
  return fold(key) === 'node.ip';
}

/** A node's value for a key; empty when it has none, undefined when the key does not exist. */
function nodeValue(key: string, node: ClusterNode): string | undefined {
  switch (fold(key)) {
    case 'node.id':
      return node.ID;
    case 'node.hostname':
      return node.Description.Hostname;
    case 'node.role':
      return node.Private.Role;
    case 'node.platform.os':
      return node.Description.Platform.OS;
    case 'node.platform.arch':
      return node.Description.Platform.Architecture;
    default:
      return (
        labelOf(key, nodeLabelPrefix, node.Spec.Labels) ??
        labelOf(key, engineLabelPrefix, node.Description.Engine.Labels)
      );
  }
}

function labelOf(key: string, prefix: string, labels: Labels): string | undefined {
  if (key.length <= prefix.length || !fold(key).startsWith(prefix)) return undefined;
  const name = key.slice(prefix.length);
  return Object.hasOwn(labels, name) ? labels[name] : '';
}

function fold(text: string): string {
  return text.toLowerCase();
}

/** Parses a subnet, or a single address as a subnet that contains only that address. */
function parseRange(text: string): Subnet | undefined {
  if (text.includes('/')) return parseSubnet(text, parseUnmapped);
  const address = parseUnmapped(text);
  return (
    address && { family: address.family, base: address.value, prefixBits: address.family === 4 ? 32 : 128 }
  );
}

/** Returns the index of the constraint with which `compose up` or the project's files tied a service to a node, or -1 if there is none. */
export function pinIndex({ Labels, TaskTemplate }: ServiceSpec): number {
  const constraints = projectServiceLabel in Labels ? TaskTemplate.Placement?.Constraints : undefined;
  return constraints?.findLastIndex((one) => one.startsWith('node.id==')) ?? -1;
}

/** Returns the id of the node in that constraint. */
export function pinOf(spec: ServiceSpec): string | undefined {
  return spec.TaskTemplate.Placement?.Constraints?.[pinIndex(spec)]?.slice('node.id=='.length);
}
