// Package detach makes the agent on this machine exit from another process, while the guard and PostgreSQL keep running.
package detach
