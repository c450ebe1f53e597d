package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/internal/pg/isolation"
	"github.com/pgregent/pgregent/internal/pg/startblock"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// configPaths holds the paths of the configuration items that are whole files.
type configPaths struct {
	baseConf    string // absolute path of the file that postgresql.conf includes
	includePath string // the same file, as written in the include directive
	hba, ident  string
}

// requestedItems returns the requested configuration and the items that fail static validation. It fills in c.paths.
func (m *Manager) requestedItems(c *configureCall) (configItems, []rejectedItem, error) {
	parameters, recovery, refused := m.serverParameters(c.settings, m.programs.Major())
	c.requestedRecovery = recovery
	c.paths = configPaths{baseConf: m.dir.BaseConfigFile(), includePath: filepath.Base(m.dir.BaseConfigFile())}
	if m.cfg.CustomConf != "" {
		c.paths.baseConf, c.paths.includePath = m.dir.ResolveConfigPath(m.cfg.CustomConf), m.cfg.CustomConf
	}
	base := pgconf.ReadWithIncludes(c.paths.baseConf)
	c.isIsolated = isIsolated(parameters, base)
	// The archiver that an isolated cluster has inherited would write to the archive of the original.
	if c.settings.DiscardWAL && (c.isIsolated || !hasArchiver(parameters, base)) {
		parameters["archive_command"] = "true"
	}
	p := configItems(parameters)
	var err error
	if c.paths.hba, err = m.addAccessFileItem(p, itemHBA, c.settings.HBA); err != nil {
		return nil, nil, err
	}
	if c.paths.ident, err = m.addAccessFileItem(p, itemIdent, c.settings.Ident); err != nil {
		return nil, nil, err
	}
	if content, err := os.ReadFile(c.paths.baseConf); err == nil {
		p[itemBase] = string(content)
	} else { // let the server report the error
		p[itemBase] = fmt.Sprintf("include '%s'\n", pgconf.Escape(c.paths.baseConf))
	}
	if c.role == postgres.RoleReplica {
		for name, value := range userRecoveryParameters(recovery) {
			p[itemRecovery+name] = value
		}
	}
	if c.alterSystem, err = m.alterSystemParameters(); err != nil {
		return nil, nil, err
	}
	for name, value := range c.alterSystem {
		p[itemAlterSystem+name] = value
	}
	return p, refused, nil
}

// hasArchiver reports whether the parameters, or else the file that postgresql.conf includes, say how to archive WAL. ALTER SYSTEM
// need not be considered, because it overrides both.
func hasArchiver(parameters, base map[string]string) bool {
	all := maps.Clone(base)
	maps.Copy(all, parameters)
	return all["archive_command"] != "" || all["archive_library"] != ""
}

// accessFileParameterAndPath returns the parameter that names an access file (pg_hba.conf or pg_ident.conf) and its
// default path, which pgregent manages.
func (m *Manager) accessFileParameterAndPath(part string) (parameter, own string) {
	if part == itemIdent {
		return "ident_file", filepath.Join(m.dir.ConfigDir, "pg_ident.conf")
	}
	return "hba_file", filepath.Join(m.dir.ConfigDir, "pg_hba.conf")
}

// addAccessFileItem adds pg_hba.conf or pg_ident.conf to p and returns its path. The content comes from a user-managed
// file, from the settings, or, if they define no lines, from the original file.
func (m *Manager) addAccessFileItem(p configItems, part string, lines []string) (path string, err error) {
	parameter, own := m.accessFileParameterAndPath(part)
	path = own
	if value := p[parameter]; value != "" {
		path = m.dir.ResolveConfigPath(value)
	}
	delete(p, parameter)
	if path == own && len(lines) > 0 {
		p[part] = pgconf.GeneratedHeader + strings.Join(lines, "\n") + "\n"
		return path, nil
	}
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return path, nil // let the server report the error
	}
	p[part] = string(content)
	if path == own {
		p[part] = withoutAgentLine(p[part])
	}
	if path == own && pgconf.HasGeneratedHeader(p[part]) {
		if original, err := os.ReadFile(own + datadir.OriginalSuffix); err == nil {
			p[part] = string(original)
		}
	}
	return path, err
}

// isManuallyEdited reports whether an item is an access file at its default path that the settings do not define, so that the
// operator edits it manually.
func (m *Manager) isManuallyEdited(c *configureCall, part string) bool {
	_, own := m.accessFileParameterAndPath(part)
	return part == itemHBA && c.paths.hba == own && len(c.settings.HBA) == 0 ||
		part == itemIdent && c.paths.ident == own && len(c.settings.Ident) == 0
}

// installFiles writes the configuration files that have changed.
func (m *Manager) installFiles(c *configureCall, p configItems) (changed bool, err error) {
	note := func(written bool, e error) {
		changed = changed || written
		err = errors.Join(err, e)
	}
	f := postgresqlConfInputs{parameters: m.addSlotParameters(p.parameters(), c.settings.Slots)}
	// The command line has these too. With other values in the file, the server would report a pending restart.
	maps.Copy(f.parameters, c.isolatingParameters(p))
	delete(f.parameters, isolation.WithheldParameter)
	for _, path := range []string{startblock.File, datadir.DecodingGateFile} {
		if m.dir.ConfigDir != m.dir.Path {
			path = m.dir.Join(path)
		}
		f.dataDirIncludes = append(f.dataDirIncludes, path)
	}
	m.recordOpenAccess(p[itemHBA], c.paths.hba)
	if c.settings.RejectClients {
		p = p.withValuesFrom(configItems{itemHBA: m.restrictHBAToOwnAccounts(p[itemHBA])}, itemHBA)
	}
	p = m.withAgentAccess(c, p)
	f.hba = m.installAccessFile(p, itemHBA, c.paths.hba, note)
	f.ident = m.installAccessFile(p, itemIdent, c.paths.ident, note)
	if base, ok := p[itemBase]; ok {
		f.include = c.paths.includePath
		if now, e := os.ReadFile(c.paths.baseConf); e != nil || string(now) != base {
			f.include = m.dir.ConfigBaseName + ".base.last.conf"
			note(atomicfile.WriteIfChanged(m.dir.ResolveConfigPath(f.include), []byte(base), m.dir.FileMode()))
		}
	}
	note(m.installAutoConf(c, p.itemsUnderPrefix(itemAlterSystem)))
	if c.role == postgres.RoleReplica {
		var e error
		f.recovery, e = m.prepareRecoveryParameters(p.itemsUnderPrefix(itemRecovery), c.settings, c.upstream)
		f.recovery = withRestoreParameters(f.recovery, c.restoreParameters)
		err = errors.Join(err, e)
	}
	if err != nil {
		return changed, err
	}
	if err := m.installHistoryAndArchiveFilter(c, f); err != nil {
		return changed, err
	}
	note(m.installFile(m.dir.ConfigFile(), m.renderConf(f), "set the parameters with `pgregent edit-config`"))
	return changed, err
}

// installAccessFile returns the path of a file with the item's content. It never overwrites a user-managed file, and
// writes a substitute instead. A server that was started with the substitute uses it until it restarts, so the
// substitute is kept up to date.
func (m *Manager) installAccessFile(p configItems, part, path string, note func(bool, error)) string {
	content, ok := p[part]
	if !ok {
		return path
	}
	parameter, own := m.accessFileParameterAndPath(part)
	now, err := os.ReadFile(path)
	same := err == nil && string(now) == content
	if path != own {
		instead := filepath.Join(m.dir.ConfigDir, "pg_"+parameter+".last.conf")
		if !same || fsutil.Exists(instead) {
			note(atomicfile.WriteIfChanged(instead, []byte(content), m.dir.FileMode()))
		}
		if !same {
			return instead
		}
		return path
	}
	if same {
		m.installed[own] = content
		return path
	}
	losesUserLines := withoutAgentLine(string(now)) != withoutAgentLine(content)
	if err == nil && !pgconf.HasGeneratedHeader(string(now)) && losesUserLines {
		suffix := datadir.OriginalSuffix
		if !pgconf.HasGeneratedHeader(content) { // the file is not being replaced by the settings, but reverted
			suffix = datadir.RefusedSuffix
		}
		if _, err := atomicfile.WriteIfChanged(own+suffix, now, m.dir.FileMode()); err != nil {
			note(false, err)
			return own
		}
	}
	remedy := "change postgresql." + m.itemDisplayName(part) + " with `pgregent edit-config --protected`, or wherever else it is set"
	note(m.installFile(own, content, remedy))
	return own
}

// installFile writes a configuration file. If that undoes a manual edit of a generated file, it keeps a copy of the edit and logs
// the remedy. It recognizes an edit only while the server runs, because a clone or a rewind also replaces the files.
func (m *Manager) installFile(path, content, remedy string) (changed bool, err error) {
	now, err := os.ReadFile(path)
	isEdited := err == nil && pgconf.HasGeneratedHeader(m.installed[path]) && string(now) != m.installed[path]
	undoesEdit := isEdited && withoutAgentLine(string(now)) != withoutAgentLine(content)
	if undoesEdit && m.dir.MayBeRunning() {
		saved := slog.String("copy", path+datadir.EditedSuffix)
		if _, err := atomicfile.WriteIfChanged(path+datadir.EditedSuffix, now, m.dir.FileMode()); err != nil {
			saved = slog.Any("error", err) // A failover may be waiting for the new content, so the write goes ahead.
		}
		m.log.Warn("overwriting a manual edit of a generated file", "file", path, saved, "remedy", remedy)
	}
	if changed, err = atomicfile.WriteIfChanged(path, []byte(content), m.dir.FileMode()); changed || err == nil {
		m.installed[path] = content
	}
	return changed, err
}

// itemsOnDisk reads the configuration that an earlier agent or Patroni wrote and the server has run with. It is the
// best guess at the last working configuration if none is recorded.
func (m *Manager) itemsOnDisk(c *configureCall) configItems {
	content, err := os.ReadFile(m.dir.ConfigFile())
	if err != nil || !pgconf.HasGeneratedHeader(string(content)) || !fsutil.Exists(m.dir.Join("postmaster.opts")) {
		return nil
	}
	p, _, err := m.requestedItems(&configureCall{role: postgres.RolePrimary})
	if err != nil {
		return nil
	}
	maps.DeleteFunc(p, func(name, _ string) bool { return !strings.HasPrefix(name, "file:") })
	for name, value := range pgconf.ReadAutoConf(m.dir.Path) {
		if !pgconf.IsRecoveryParameter(name) {
			p[itemAlterSystem+name] = value
		}
	}
	recovery := map[string]string{}
	for _, line := range pgconf.Parse(string(content)) {
		line.Value = archivefilter.UnwrapCommand(line.Value)
		switch {
		case line.Name == "include" || line.Name == "include_if_exists":
		case line.Name == "hba_file" || line.Name == "ident_file":
			if text, err := os.ReadFile(line.Value); err == nil {
				p[map[string]string{"hba_file": itemHBA, "ident_file": itemIdent}[line.Name]] = string(text)
			}
		case pgconf.IsRecoveryParameter(line.Name):
			recovery[line.Name] = line.Value
		default:
			p[line.Name] = line.Value
		}
	}
	if c.role == postgres.RoleReplica {
		for name, value := range userRecoveryParameters(recovery) {
			p[itemRecovery+name] = value
		}
	}
	return p
}

// baselinesForBisection returns the baselines for bisecting a rejected configuration: the last working one, the defaults, and
// the defaults with a minimal pg_hba.conf.
//
// A rejected item gets its value from the baseline, so each has the trusted items with which the server last ran. Otherwise a
// writer of the DCS could remove an auditing library, by setting one of its parameters to a value that the server refuses.
func (m *Manager) baselinesForBisection(c *configureCall) []configItems {
	var all []configItems
	ran := m.history.LastWorking
	if ran != nil {
		if c.role == postgres.RolePrimary {
			ran = ran.withoutRecoveryParameters()
		}
		all = append(all, ran)
	}
	defaults, _, _ := m.serverParameters(postgres.Settings{}, m.programs.Major())
	bare := configItems(defaults)
	for _, part := range []string{itemHBA, itemIdent} {
		_, own := m.accessFileParameterAndPath(part)
		if content, err := os.ReadFile(own); err == nil {
			bare[part] = string(content)
		}
	}
	least := bare.withValuesFrom(configItems{itemHBA: m.minimalHBA(), itemIdent: ""}, itemHBA, itemIdent)
	trusted := slices.DeleteFunc(slices.Collect(maps.Keys(ran)), func(name string) bool { return !m.isTrusted(c, name) })
	return append(all, bare.withValuesFrom(ran, trusted...), least.withValuesFrom(ran, trusted...))
}

// minimalHBA returns a pg_hba.conf that allows only password logins by the cluster's own accounts.
func (m *Manager) minimalHBA() string {
	var b strings.Builder
	b.WriteString(pgconf.GeneratedHeader)
	for _, a := range []pgclient.Credentials{m.client.WorkingCredentials(pgclient.Superuser), m.client.WorkingCredentials(pgclient.Rewind)} {
		fmt.Fprintf(&b, "local all %s scram-sha-256\nhost all %[1]s all scram-sha-256\n", pgsql.QuoteIdent(a.Username))
	}
	fmt.Fprintf(&b, "local replication %s scram-sha-256\nhost replication %[1]s all scram-sha-256\n",
		pgsql.QuoteIdent(m.client.WorkingCredentials(pgclient.Replication).Username))
	return b.String()
}
