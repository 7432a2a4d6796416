// Package repository checks the source tree: the direction of imports, the exported names, the style of if statements,
// and that the program compiles for other systems.
package repository
