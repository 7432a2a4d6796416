// Type-checks the sources of the console with the TypeScript compiler, as tsconfig.json says.
//
// The tsc command cannot exempt a file that a checked file imports, and the types that it infers for modules without
// annotations are too narrow: every property of a component would be required. So this script calls the compiler
// itself, and presents each file in exempt.json as a list of its exports, all of type any.
import path from 'node:path';
import { createFileSystemLayer } from 'typescript/fs';
import { API, formatDiagnostics } from 'typescript/sync';
import exemptNames from './exempt.json' with { type: 'json' };

const here = import.meta.dirname;
const exempt = new Set(exemptNames.map(name => path.resolve(here, '../..', name)));
const openProjects = [path.join(here, 'tsconfig.json')];
const api = new API();

const [original] = api.createSnapshot({ openProjects }).getProjects();

function untypedExports(name) {
  const module = original.checker.getSymbolAtLocation(original.program.getSourceFile(name));
  const names = module ? original.checker.getExportsOfModule(module).map(symbol => symbol.name) : [];
  const lines = names.map((exported, i) => `/** @type {any} */ let e${i}; export { e${i} as ${exported} };\n`);
  return lines.join('');
}

const replaced = original.program.getSourceFileNames().filter(name => exempt.has(path.resolve(name)));
const fileSystem = createFileSystemLayer(replaced.map(name => [name, untypedExports(name)]));
const [{ program }] = api.createSnapshot({ openProjects, fileSystem }).getProjects();
const problems = [
  ...program.getConfigFileParsingDiagnostics(),
  ...program.getProgramDiagnostics(),
  ...program.getSyntacticDiagnostics(),
  ...program.getGlobalDiagnostics(),
  ...program.getSemanticDiagnostics(),
];

process.stderr.write(formatDiagnostics(problems, program));
process.exitCode = problems.length > 0 ? 1 : 0;
api.close();
