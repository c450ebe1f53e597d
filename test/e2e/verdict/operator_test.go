package verdict

import (
	"cmp"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// remedyBackoff is how long the operator waits for the effect of one remedy before turning to the next.
const remedyBackoff = 10 * time.Second

var (
	quotedPattern      = regexp.MustCompile("`[^`]+`")
	alternativePattern = regexp.MustCompile(`(?i)[,;.] (or|otherwise),? |[;.] if `)
	clausePattern      = regexp.MustCompile(`[,;.:] (and )?(then )?| and (then )?`)
	// manualPattern matches a clause that asks for manual work, as opposed to one that explains a command.
	manualPattern = regexp.MustCompile(
		`(?i)^(add|close|copy|correct|delete|free|give|install|make|remove|repair|replace|restore|set|start|terminate) `)
	sqlPattern      = regexp.MustCompile(`^(ALTER|BEGIN|CHECKPOINT|COMMIT|CREATE|DROP|GRANT|REINDEX|ROLLBACK|SELECT|VACUUM)\b`)
	databasePattern = regexp.MustCompile(`\bin (?:the )?database "?(\w+)`)
	locationPattern = regexp.MustCompile(`\bon (pg\d|the leader|the primary)\b`)
	// editorPattern matches a command that opens an editor, so that the change itself is manual work.
	editorPattern = regexp.MustCompile(`^pgregent edit-config( main)?( --protected)?$`)
	// diagnosticPattern matches commands whose exit status reports the condition.
	diagnosticPattern = regexp.MustCompile(`^pgregent (check|validate|whatif)\b`)
)

// operator carries out remedies, knowing only what check prints.
type operator struct {
	b        *testbed
	previous []finding
	followed map[string]bool  // by the finding's code and member
	commands map[string]error // the result of each command
	alarmed  time.Time
	acted    time.Time
}

func newOperator(b *testbed) *operator {
	return &operator{b: b, followed: map[string]bool{}, commands: map[string]error{}}
}

// respond follows the remedy of at most one finding code. It returns an error when there is nothing left to try or to
// wait for.
func (o *operator) respond(r report) error {
	o.alarmed = cmp.Or(o.alarmed, time.Now())
	// Like a monitoring system, the operator ignores a finding until it repeats. Causes come before their symptoms.
	var causes, symptoms []finding
	for _, f := range r.Findings {
		repeated := slices.ContainsFunc(o.previous, func(p finding) bool { return p.Code == f.Code })
		switch {
		case f.Severity == "ok", !repeated, o.followed[f.Code+f.Member]:
		case o.namesCondition(f):
			causes = append(causes, f)
		default:
			symptoms = append(symptoms, f)
		}
	}
	o.previous = r.Findings
	if time.Since(o.acted) < remedyBackoff {
		return nil
	}
	code := ""
	for _, f := range append(causes, symptoms...) {
		eligible := code == "" || code == f.Code
		if eligible && o.follow(f) {
			code = f.Code
			o.followed[f.Code+f.Member] = true
			o.acted = time.Now()
		}
	}
	switch {
	case time.Since(cmp.Or(o.acted, o.alarmed)) < recoveryTimeout:
		return nil
	case o.acted.IsZero():
		return fmt.Errorf("%w: %s", errNotNamed, r)
	}
	return cmp.Or(o.failedCommands(), fmt.Errorf("%w: %s", errNotCleared, r))
}

func (o *operator) namesCondition(f finding) bool {
	names := o.b.condition.names
	return names != "" && regexp.MustCompile("(?i)"+names).MatchString(f.Cause+"\n"+f.Remedy)
}

// follow carries out the first alternative of a remedy that gives the operator something to do, and reports whether there
// was one. The condition's own repair never replaces a printed command.
func (o *operator) follow(f finding) (acted bool) {
	for _, alternative := range splitUnquoted(f.Remedy, alternativePattern) {
		prose := len(commandsIn(alternative)) == 0
		for _, clause := range splitUnquoted(alternative, clausePattern) {
			commands := commandsIn(clause)
			for _, command := range commands {
				o.execute(f, alternative, command)
				acted = true
			}
			manual := prose || manualPattern.MatchString(clause)
			if manual && len(commands) == 0 {
				acted = o.repair(f) || acted
			}
		}
		// Later alternatives tend to be drastic, such as removing a member, so a finding first gets time to clear.
		if acted || time.Since(o.alarmed) < noticeTimeout {
			return acted
		}
	}
	return false
}

// repair runs the condition's own repair, once, if the finding names the thing to repair.
func (o *operator) repair(f finding) bool {
	b := o.b
	if !o.namesCondition(f) {
		return false
	}
	if !b.repaired {
		b.t.Logf("remedy of %s: repairing what it names", f.Code)
		require.NoError(b.t, b.condition.repair(b), "repair the condition")
		b.repaired = true
	}
	return true
}

// execute runs a printed command where the remedy says, and by default on the member of the finding.
func (o *operator) execute(f finding, remedy, command string) {
	b := o.b
	m := cmp.Or(b.member(f.Member), b.console())
	if match := locationPattern.FindStringSubmatch(remedy); match != nil {
		m = cmp.Or(b.member(match[1]), b.leader)
	}
	key := fmt.Sprintf("%s on %s for %s", command, m.Name, f.Code)
	if strings.HasPrefix(command, "pgregent ") {
		key = command + " for " + f.Code // It has the same effect on every machine.
	}
	if _, done := o.commands[key]; done {
		return
	}
	err := o.run(m, remedy, command)
	b.t.Logf("remedy of %s: ran `%s` on %s: error %v", f.Code, command, m.Name, err)
	if !diagnosticPattern.MatchString(command) {
		o.commands[key] = err
	}
}

func (o *operator) run(m *initrig.Member, remedy, command string) error {
	if !sqlPattern.MatchString(command) {
		return o.b.shell(m, command, "")
	}
	database := "postgres"
	if match := databasePattern.FindStringSubmatch(remedy); match != nil {
		database = match[1]
	}
	if strings.Contains(remedy, "as another superuser") {
		database = "'" + o.b.connInfo("dba", database, m) + "'"
	}
	return o.b.shell(m, "psql -X -v ON_ERROR_STOP=1 "+database, command)
}

func (o *operator) failedCommands() error {
	for command, err := range o.commands {
		if err != nil {
			return fmt.Errorf("%w: %s: %w", errCommandFailed, command, err)
		}
	}
	return nil
}

// commandsIn returns the SQL and shell commands in backticks. Other text in backticks, such as a setting, is prose.
func commandsIn(text string) (commands []string) {
	for _, quoted := range quotedPattern.FindAllString(text, -1) {
		command := strings.Trim(quoted, "`")
		program, _, hasArguments := strings.Cut(command, " ")
		_, err := exec.LookPath(program)
		isProgram := err == nil || strings.HasPrefix(program, "pg")
		switch {
		case editorPattern.MatchString(command):
		case sqlPattern.MatchString(command), isProgram && hasArguments:
			commands = append(commands, command)
		}
	}
	return commands
}

// splitUnquoted splits text at the separators that are not in backticks.
func splitUnquoted(text string, separator *regexp.Regexp) (parts []string) {
	start := 0
	for _, at := range separator.FindAllStringIndex(text, -1) {
		if strings.Count(text[:at[0]], "`")%2 == 0 {
			parts = append(parts, text[start:at[0]])
			start = at[1]
		}
	}
	return append(parts, text[start:])
}
