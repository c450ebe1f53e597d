// Package doccheck holds only tests. They check that the documentation and the code agree: docs/errors.md explains
// every warning, every problem code is in use, and the rules, hazards, files and tests that are cited exist.
package doccheck
