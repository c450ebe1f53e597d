package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

// disabledPrefix is the prefix that comments out an unusable ALTER SYSTEM setting in postgresql.auto.conf. PostgreSQL drops
// comments when ALTER SYSTEM next rewrites the file, so RESET works as usual.
const disabledPrefix = "# pgregent leaves this out until PostgreSQL runs with it: "

// alterSystemParameters returns the settings requested in postgresql.auto.conf, which overrides the other files.
func (m *Manager) alterSystemParameters() (map[string]string, error) {
	content, err := os.ReadFile(m.dir.Join("postgresql.auto.conf"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	effective, aside := map[string]string{}, map[string]string{}
	for text := range strings.Lines(string(content)) {
		text, isAside := strings.CutPrefix(text, disabledPrefix)
		if line, ok := pgconf.ParseLine(text); ok && !pgconf.IsRecoveryParameter(line.Name) {
			map[bool]map[string]string{false: effective, true: aside}[isAside][line.Name] = line.Value
		}
	}
	maps.Copy(effective, aside)
	return effective, nil
}

// installAutoConf is like writeAutoConf but preserves what ALTER SYSTEM has changed since c was prepared. The dry run in
// between can take seconds. Like any other ALTER SYSTEM, such a change is checked by the next call of Configure.
func (m *Manager) installAutoConf(c *configureCall, usable map[string]string) (changed bool, err error) {
	current, err := m.alterSystemParameters()
	if err != nil {
		return false, err
	}
	if c.autoConf == nil {
		c.autoConf = c.alterSystem
		c.concurrentlyAltered = map[string]bool{}
	}
	for _, name := range configItems(current).changedKeys(c.autoConf) {
		c.concurrentlyAltered[name] = true
	}
	names := slices.Collect(maps.Keys(c.concurrentlyAltered))
	wanted := configItems(c.alterSystem).withValuesFrom(current, names...)
	usable = configItems(usable).withValuesFrom(current, names...)
	if changed, err = m.writeAutoConf(wanted, usable); err == nil {
		c.autoConf = maps.Clone(usable)
		maps.Copy(c.autoConf, wanted)
	}
	return changed, err
}

// writeAutoConf comments out unusable settings in postgresql.auto.conf and removes recovery parameters from it. Other
// lines are preserved.
func (m *Manager) writeAutoConf(wanted, usable map[string]string) (changed bool, err error) {
	path := m.dir.Join("postgresql.auto.conf")
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && len(usable) == 0 {
		return false, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	var b strings.Builder
	kept := map[string]bool{}
	var removed []string
	for text := range strings.Lines(string(content)) {
		text = strings.TrimRight(text, "\r\n") + "\n" // the last line may lack a newline
		line, ok := pgconf.ParseLine(text)
		value, use := usable[line.Name]
		if ok && pgconf.IsRecoveryParameter(line.Name) {
			removed = append(removed, line.Name)
		}
		if !ok && !strings.HasPrefix(text, disabledPrefix) || ok && use && value == line.Value {
			b.WriteString(text)
			kept[line.Name] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(usable)) {
		if !kept[name] {
			b.WriteString(pgconf.FormatAutoConf(map[string]string{name: usable[name]}))
		}
	}
	var aside []string
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if value, use := usable[name]; !use || value != wanted[name] {
			fmt.Fprint(&b, disabledPrefix, pgconf.FormatAutoConf(map[string]string{name: wanted[name]}))
			aside = append(aside, name)
		}
	}
	if changed, err = atomicfile.WriteIfChanged(path, []byte(b.String()), m.dir.FileMode()); changed && len(aside) > 0 {
		m.log.Warn("commented out rejected settings in postgresql.auto.conf", "names", aside)
	}
	if changed && len(removed) > 0 {
		m.log.Warn("removed recovery parameters from postgresql.auto.conf", "names", removed)
	}
	return changed, err
}
