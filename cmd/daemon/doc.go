// Package daemon is the pgregent program as a library. It loads Patroni's configuration file, connects the DCS,
// PostgreSQL, the REST API and the HA loop, handles signals, and provides all commands of the command line.
//
// The stock binary only calls [Main]. To build a binary with your own callback or DCS backend, pass it to Main as an
// [Extension]. Each extension is configured by its own section of the configuration file:
//
//	scope: orders
//	name: pg1
//	role_file:
//	  path: /run/postgresql/role
//
// The resulting binary replaces pgregent: it is started, validated, reloaded and operated in the same way. It runs on
// Linux only. To run a member inside another program, without a configuration file or a command line, use package
// [github.com/pgregent/pgregent/ha] instead.
package daemon
