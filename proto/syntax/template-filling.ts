/**
 * Fills a parsed Go template (template-syntax.ts) with values. Pure. Service templates and `--format` templates have the same actions and variables. A
 * Dialect defines the values and functions for each kind of template.
 */
import { assertNever } from '../runtime/errors.ts';
import type { Node, Operand, Pipe } from './template-syntax.ts';

export interface Dialect<Value> {
  nil(pipe: Pipe): Value;
  isTrue(value: Value): boolean;
  show(value: Value, pipe: Pipe): string;
  /** The keys and items that `range` visits, in order. */
  entries(value: Value, pipe: Pipe): readonly (readonly [Value, Value])[];
  /** Returns the field at `path`. `isTrial` means that the branch is only being checked, and its output is dropped. */
  follow(from: Value, path: readonly string[], pipe: Pipe, isTrial: boolean): Value;
  call(name: string, args: readonly Value[], pipe: Pipe): Value;
  unknownVariable(name: string, pipe: Pipe): Error;
  /** Called after each node and each round of a range, with the length of the output. Throws when the work or the output exceeds its limit. */
  checkLimits?(node: Node, characters: number): void;
  /** Whether to try both branches of each condition, and the body of a range even without elements. */
  readonly triesAll?: boolean;
}

type Block = Extract<Node, { names: readonly string[] }>;

interface Scope<Value> {
  readonly dot: Value;
  /** The variables of each enclosing block, with the innermost block last. */
  readonly variables: readonly Map<string, Value>[];
  readonly isTrial: boolean;
}

/** Fills a template. The type `Value` must include strings, numbers and booleans, because templates have such literals. */
export function fillTemplate<Value>(nodes: readonly Node[], root: Value, dialect: Dialect<Value>): string {
  return new Filling(dialect).fill(nodes, { dot: root, variables: [new Map([['$', root]])], isTrial: false });
}

function bound<Value>(scope: Scope<Value>, names: readonly string[], values: readonly Value[]): Scope<Value> {
  return { ...scope, variables: [...scope.variables, new Map(names.map((name, at) => [name, values[at]!]))] };
}

class Filling<Value> {
  readonly #dialect: Dialect<Value>;

  constructor(dialect: Dialect<Value>) {
    this.#dialect = dialect;
  }

  fill(nodes: readonly Node[], outer: Scope<Value>): string {
    let text = '';
    const scope = bound(outer, [], []);
    for (const node of nodes) {
      if (node.kind === 'text') text += node.text;
      else if (node.kind === 'show') text += this.#dialect.show(this.#evaluate(node.pipe, scope), node.pipe);
      else if (node.kind === 'set') scope.variables.at(-1)!.set(node.name, this.#evaluate(node.pipe, scope));
      else text += node.kind === 'range' ? this.#range(node, scope) : this.#condition(node, scope);
      this.#dialect.checkLimits?.(node, text.length);
    }
    return text;
  }

  #condition(node: Block, scope: Scope<Value>): string {
    const value = this.#evaluate(node.pipe, scope);
    const inside = { ...bound(scope, node.names, [value]), dot: node.kind === 'with' ? value : scope.dot };
    const isTaken = this.#dialect.isTrue(value);
    if (this.#dialect.triesAll) {
      if (isTaken) this.fill(node.otherwise, { ...scope, isTrial: true });
      else this.fill(node.body, { ...inside, isTrial: true });
    }
    return isTaken ? this.fill(node.body, inside) : this.fill(node.otherwise, scope);
  }

  #range(node: Block, scope: Scope<Value>): string {
    const entries = this.#dialect.entries(this.#evaluate(node.pipe, scope), node.pipe);
    const round = ([key, item]: readonly [Value, Value], around: Scope<Value>): string => {
      const values = node.names.length > 1 ? [key, item] : [item];
      return this.fill(node.body, { ...bound(around, node.names, values), dot: item });
    };
    let text = '';
    for (const entry of entries) {
      text += round(entry, scope);
      this.#dialect.checkLimits?.(node, text.length);
    }
    if (entries.length > 0) return text;
    if (this.#dialect.triesAll) round(['', ''] as [Value, Value], { ...scope, isTrial: true });
    return this.fill(node.otherwise, scope);
  }

  #evaluate(pipe: Pipe, scope: Scope<Value>): Value {
    const read = (operand: Operand) => this.#operand(operand, pipe, scope);
    let piped: readonly Value[] = [];
    for (const command of pipe.commands) {
      if (command.kind === 'value') piped = [read(command.operand)];
      else piped = [this.#dialect.call(command.name, [...command.args.map(read), ...piped], pipe)];
    }
    return piped[0]!;
  }

  #operand(operand: Operand, pipe: Pipe, scope: Scope<Value>): Value {
    const { follow, nil, unknownVariable } = this.#dialect;
    switch (operand.kind) {
      case 'nil':
        return nil(pipe);
      case 'literal':
        return operand.value as Value;
      case 'dot':
        return follow(scope.dot, operand.path, pipe, scope.isTrial);
      case 'variable': {
        const block = scope.variables.findLast((one) => one.has(operand.name));
        if (!block) throw unknownVariable(operand.name, pipe);
        return follow(block.get(operand.name)!, operand.path, pipe, scope.isTrial);
      }
      case 'pipe':
        return follow(this.#evaluate(operand.pipe, scope), operand.path, pipe, scope.isTrial);
      default:
        return assertNever(operand);
    }
  }
}
