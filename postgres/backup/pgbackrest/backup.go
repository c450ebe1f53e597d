package pgbackrest

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres/backup"
)

// Backup implements backup.Repository.
func (r *repository) Backup(ctx context.Context, o backup.Options) (backup.Backup, error) {
	// The server's port or password may have changed since Open.
	if err := r.config.write(r.dir); err != nil {
		return backup.Backup{}, err
	}
	if err := r.protectLatestBackup(ctx); err != nil {
		return backup.Backup{}, err
	}
	args := []string{"backup", stanzaOption, "--log-level-console=detail", "--type=diff"}
	if o.Full {
		args[len(args)-1] = "--type=full"
	}
	if o.BlockIncremental {
		if err := r.CheckBlockIncremental(); err != nil {
			return backup.Backup{}, err
		}
		args = append(args, "--repo1-block")
	}
	if o.Standby != "" {
		options, err := r.tool.cfg.standbyOptions(o.Standby, r.dir)
		if err != nil {
			return backup.Backup{}, err
		}
		args = append(args, options...)
	}
	var label string
	reportProgress := backrest.NewProgressParser(o.Progress)
	in := backrest.Invocation{Args: args, LowPriority: true, OnLine: func(line string) {
		if rest, found := strings.CutPrefix(line, "P00   INFO: new backup label = "); found {
			label = rest
		}
		reportProgress(line)
	}}
	_, err := r.execute(ctx, in)
	if zone := zoneForNextLabel(err, time.Now()); zone != "" {
		in.Env = []string{"TZ=" + zone}
		_, err = r.execute(ctx, in)
	}
	if backrest.HasStatus(err, backrest.StatusFileWrite) { // The message can lack the error of the operating system.
		err = fmt.Errorf("%w; check the repository's free space with `pgregent backup list`", err)
	}
	if err != nil {
		return backup.Backup{}, err
	}
	return r.findBackup(ctx, label)
}

// blockIncrementalMinor is the first minor version that has reliable block incremental backups in all its releases. They are
// a beta feature in 2.45, whose format has changed since, and the releases up to 2.52.1 have fixed failures to verify and
// restore them.
const blockIncrementalMinor = 53

// CheckBlockIncremental implements backup.Repository.
func (r *repository) CheckBlockIncremental() error {
	if minor := r.config.program.minor; minor < blockIncrementalMinor {
		return fmt.Errorf("block incremental backups need pgBackRest 2.%d or later, but 2.%d is installed: upgrade it, or use "+
			"another member", blockIncrementalMinor, minor)
	}
	return nil
}

var labelTimePattern = regexp.MustCompile(`[0-9]{8}-[0-9]{6}`)

// zoneForNextLabel returns a time zone in which a backup can succeed that has failed because of its label, or "".
//
// pgBackRest forms a label from the local time, and refuses one that does not follow the latest. That may have been formed
// east of UTC, or by a clock that was fast. The zone is only as far ahead as is necessary, so the labels return to UTC.
func zoneForNextLabel(err error, now time.Time) string {
	if err == nil {
		return ""
	}
	_, latest, _ := strings.Cut(err.Error(), "is not later than latest backup label")
	var ahead time.Duration
	for _, text := range labelTimePattern.FindAllString(latest, 2) { // A dependent backup also has the time of its base.
		at, _ := time.Parse("20060102-150405", text)
		ahead = max(ahead, at.Sub(now)+2*time.Second, time.Second)
	}
	if ahead == 0 || ahead >= 24*time.Hour {
		return ""
	}
	return "EAST-" + time.Time{}.Add(ahead).Format(time.TimeOnly) // POSIX counts offsets westwards.
}
