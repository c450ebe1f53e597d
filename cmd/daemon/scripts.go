package daemon

import (
	"context"
	"maps"
	"sync"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/callbacks/exec"
	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha"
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

func (s *scripts) applyConfig() {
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
	s.callbacks.Set(commands, s.localConfig.CallbackTimeout)
}

// PrePromote implements ha.Scripts.
func (s *scripts) PrePromote(ctx context.Context) error {
	return s.run(ctx, "pre_promote", &s.localConfig.PrePromote)
}

// BeforeStop implements ha.Scripts.
func (s *scripts) BeforeStop(ctx context.Context) error {
	return s.run(ctx, "before_stop", &s.localConfig.BeforeStop)
}

// run runs the script from the local configuration, or else the one under key in the dynamic configuration, if any. The
// timeout always comes from the local configuration. The lock is released first, so that a reload does not wait for the
// script.
func (s *scripts) run(ctx context.Context, key string, local *config.Script) error {
	s.mu.Lock()
	line, timeout := local.Command, local.Timeout
	if line == "" {
		line, _ = s.dynamicConfig[key].(string)
	}
	s.mu.Unlock()
	if line == "" {
		return nil
	}
	call, cancel := exec.WithTimeout(ctx, timeout)
	defer cancel()
	return exec.Run(call, line)
}
