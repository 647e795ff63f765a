// Finds the places in a script where a value can outlive a call, for `state.js`.

import { parse } from "acorn";
import { children } from "./lowering.js";

/** Through these, a program reaches objects that it does not name, or hides what an object contains. */
const UNCHECKED_NAMES = ["eval", "Function", "globalThis", "Proxy", "self"];
const UNCHECKED_PROPERTIES = ["__proto__", "constructor", "getPrototypeOf"];
/** A function within one of these can capture variables, or a `this`, that are not the script's. */
const SCOPES = /Function|Block|^For|^Catch|^Switch|^PropertyDefinition/;

export class Scopes {
  /** The script's top-level variables, and the globals that it may change. */
  variables = new Set();
  /** The source of each function and class that is not at the top level. */
  closures = new Set();
  /** The same for methods, from their parameters on. */
  methods = [];
  /** The first construct that rules out a comparison. */
  unchecked;

  constructor(code) {
    this.code = code;
    this.visit(parse(code, { ecmaVersion: "latest" }), undefined, { depth: 0, isInFunction: false });
  }

  /** Whether a function with this source may have captured variables that `variables` does not have. */
  isClosure(source) {
    return this.closures.has(source) || this.methods.some((method) => source.endsWith(method));
  }

  visit(node, parent, scope) {
    switch (node.type) {
      case "Identifier":
        return this.visitName(node, parent);
      case "PrivateIdentifier":
        return void (this.unchecked ??= `#${node.name}`);
      case "Literal":
        if (parent.property === node && UNCHECKED_PROPERTIES.includes(node.value)) this.unchecked ??= node.value;
        return;
      case "CallExpression":
      case "NewExpression":
        return this.visitCall(node, scope);
      case "VariableDeclaration":
        if (node.kind === "var" ? !scope.isInFunction : scope.depth === 0) {
          for (const { id } of node.declarations) this.declare(id);
        }
        break;
      case "FunctionDeclaration":
      case "ClassDeclaration":
        if (scope.depth === 0) this.declare(node.id);
    }

    const isFunction = node.type.includes("Function");
    if (scope.depth > 0 && (isFunction || node.body?.type === "ClassBody")) {
      const source = this.code.slice(node.start, node.end);
      if (parent.value === node && node.type === "FunctionExpression") this.methods.push(source);
      this.closures.add(source);
    }

    const isInFunction = scope.isInFunction || isFunction || node.type === "StaticBlock";
    const inner = SCOPES.test(node.type) ? { depth: scope.depth + 1, isInFunction } : scope;
    for (const child of children(node)) this.visit(child, node, inner);
  }

  /** A call such as `Object.keys(labels)` does not change the global, so that needs no comparison. */
  visitCall(node, scope) {
    let root = node.callee;
    while (root.type === "MemberExpression" && !root.computed && root.property.type === "Identifier") {
      this.visitName(root.property, root);
      root = root.object;
    }

    if (root.type !== "Identifier" || UNCHECKED_NAMES.includes(root.name)) this.visit(root, node, scope);
    for (const argument of node.arguments) this.visit(argument, node, scope);
  }

  visitName(node, parent) {
    const { name } = node;
    const isKey = !parent.computed && (parent.property === node || parent.key === node);
    if (isKey && parent.type !== "MethodDefinition" && UNCHECKED_PROPERTIES.includes(name)) this.unchecked ??= name;
    if (isKey && !parent.shorthand) return;

    if (UNCHECKED_NAMES.includes(name)) this.unchecked ??= name;
    const isType = parent.superClass === node || (parent.operator === "instanceof" && parent.right === node);
    if (!isType && (name === "arguments" || Object.hasOwn(globalThis, name))) this.variables.add(name);
  }

  declare(pattern) {
    if (pattern.type === "Identifier") return void this.variables.add(pattern.name);

    const parts = pattern.properties ?? pattern.elements ?? [pattern.value ?? pattern.left ?? pattern.argument];
    for (const part of parts) if (part) this.declare(part);
  }
}
