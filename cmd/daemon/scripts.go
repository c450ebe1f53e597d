package daemon

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"sync"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/callbacks/exec"
	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/internal/sys/cmdline"
)

// scripts runs the callback, pre_promote and before_stop scripts. As in Patroni, the local configuration overrides the
// dynamic configuration, and its callbacks replace the dynamic ones as a whole.
type scripts struct {
	callbacks *exec.Scripts

	mu            sync.Mutex
	localConfig   config.Scripts
	dynamicConfig map[string]any
}

var _ ha.Scripts = (*scripts)(nil)

func newScripts(local config.Scripts) *scripts {
	s := &scripts{callbacks: exec.New(nil)}
	s.reload(local)
	return s
}

// reload applies a new local configuration.
func (s *scripts) reload(local config.Scripts) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.localConfig = local
	s.applyConfig()
}

// Configure implements ha.Scripts.
func (s *scripts) Configure(dynamic map[string]any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dynamicConfig = maps.Clone(dynamic)
	s.applyConfig()
}

func (s *scripts) applyConfig() { s.callbacks.Set(s.callbackCommands(), s.localConfig.CallbackTimeout) }

// callbackCommands returns the command lines of the callbacks. The caller holds the lock.
func (s *scripts) callbackCommands() map[callbacks.Action]string {
	commands := map[callbacks.Action]string{}
	for action, line := range s.localConfig.Callbacks {
		commands[callbacks.Action(action)] = line
	}
	if dynamic, ok := s.dynamicConfig["callbacks"].(map[string]any); ok && len(commands) == 0 {
		for action, line := range dynamic {
			if text, ok := line.(string); ok {
				commands[callbacks.Action(action)] = text
			}
		}
	}
	return commands
}

// Check implements ha.Scripts.
func (s *scripts) Check() map[string]error {
	s.mu.Lock()
	lines := map[string]string{
		"pre_promote": s.commandLine("pre_promote", s.localConfig.PrePromote),
		"before_stop": s.commandLine("before_stop", s.localConfig.BeforeStop),
	}
	for action, line := range s.callbackCommands() {
		lines["callbacks."+string(action)] = strings.TrimSpace(line)
	}
	s.mu.Unlock()
	failures := map[string]error{}
	for setting, line := range lines {
		if err := cmdline.Check(line); line != "" && err != nil {
			failures[setting] = err
		}
	}
	return failures
}

// commandLine returns the script from the local configuration, or else the one under key in the dynamic configuration, or "".
// The caller holds the lock.
func (s *scripts) commandLine(key string, local config.Script) string {
	dynamic, _ := s.dynamicConfig[key].(string)
	return cmp.Or(local.Command, dynamic)
}

// PrePromote implements ha.Scripts.
func (s *scripts) PrePromote(ctx context.Context) error {
	return s.run(ctx, "pre_promote", &s.localConfig.PrePromote)
}

// BeforeStop implements ha.Scripts.
func (s *scripts) BeforeStop(ctx context.Context) error {
	return s.run(ctx, "before_stop", &s.localConfig.BeforeStop)
}

// run runs a script, if it is configured. The timeout always comes from the local configuration. The lock is released first,
// so that a reload does not wait for the script.
func (s *scripts) run(ctx context.Context, key string, local *config.Script) error {
	s.mu.Lock()
	line, timeout := s.commandLine(key, *local), local.Timeout
	s.mu.Unlock()
	if line == "" {
		return nil
	}
	call, cancel := cmdline.WithTimeout(ctx, timeout)
	defer cancel()
	return cmdline.Run(call, line)
}
