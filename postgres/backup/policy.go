package backup

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Policy says when backups are taken and tested, and how long they are kept. A zero field selects its default.
type Policy struct {
	// Retention is how far back the cluster can be restored. The default is 7 days.
	Retention time.Duration `json:"retention_ns,omitempty"`
	// Interval is the time between two backups, by default one day. FullInterval is that between two full backups, by
	// default 7 days.
	Interval     time.Duration `json:"interval_ns,omitempty"`
	FullInterval time.Duration `json:"full_interval_ns,omitempty"`
	// At is the time of day from which both intervals count, in hours and minutes, such as 02:00. Intervals of more than a
	// day are then rounded down to whole days. By default, an interval counts from the last backup.
	At string `json:"at,omitempty"`
	// Zone is the IANA time zone of At, such as Europe/Berlin. The default is UTC.
	Zone string `json:"zone,omitempty"`
	// TestInterval is the longest time between two restore tests, by default 7 days. Every full backup is also tested.
	TestInterval time.Duration `json:"test_interval_ns,omitempty"`
	TestQuery    Query         `json:"test_query,omitzero"`
	// FromStandby makes backups read their files from a standby while one is available.
	FromStandby bool `json:"from_standby,omitempty"`
	// CloneFromRepository makes new replicas restore a backup instead of copying the primary.
	CloneFromRepository bool `json:"clone_from_repository,omitempty"`
}

// TimeOfDay parses At. Only the hour and the minute of the result are meaningful.
func (p Policy) TimeOfDay() (time.Time, error) { return time.Parse("15:04", p.At) }

// WithDefaults returns p with the defaults in place of its zero durations.
func (p Policy) WithDefaults() Policy {
	const day = 24 * time.Hour
	p.Retention = cmp.Or(p.Retention, 7*day)
	p.Interval = cmp.Or(p.Interval, day)
	p.FullInterval = cmp.Or(p.FullInterval, 7*day)
	p.TestInterval = cmp.Or(p.TestInterval, 7*day)
	return p
}

// Validate returns an error if a duration is neither zero nor at least a second, if At or Zone is malformed, if there is a Zone
// without At, or if TestQuery has only a database.
func (p Policy) Validate() (err error) {
	check := func(name string, d time.Duration) {
		if d != 0 && d < time.Second {
			err = errors.Join(err, fmt.Errorf("the %s is %v, expected at least 1s", name, d))
		}
	}
	check("retention", p.Retention)
	check("interval", p.Interval)
	check("interval of full backups", p.FullInterval)
	check("interval of restore tests", p.TestInterval)
	if _, parseErr := p.TimeOfDay(); parseErr != nil && (p.At != "" || p.Zone != "") {
		err = errors.Join(err, fmt.Errorf("the time of day is %q, expected hours and minutes, such as 02:00", p.At))
	}
	if _, zoneErr := time.LoadLocation(p.Zone); zoneErr != nil || p.Zone == "Local" { // The members' own zones may differ.
		err = errors.Join(err, fmt.Errorf("the time zone is %q, expected a name such as UTC or Europe/Berlin", p.Zone))
	}
	if p.TestQuery.Database != "" && p.TestQuery.SQL == "" {
		err = errors.Join(err, errors.New("the test query has a database but no SQL"))
	}
	return err
}

// PolicyChange is a change of a [Policy]. A nil field stays as it is.
type PolicyChange struct {
	Retention           *time.Duration `json:"retention_ns,omitempty"`
	Interval            *time.Duration `json:"interval_ns,omitempty"`
	FullInterval        *time.Duration `json:"full_interval_ns,omitempty"`
	At                  *string        `json:"at,omitempty"`
	Zone                *string        `json:"zone,omitempty"`
	TestInterval        *time.Duration `json:"test_interval_ns,omitempty"`
	TestQuery           *Query         `json:"test_query,omitempty"`
	FromStandby         *bool          `json:"from_standby,omitempty"`
	CloneFromRepository *bool          `json:"clone_from_repository,omitempty"`
}

// Apply returns p with the change applied.
func (c PolicyChange) Apply(p Policy) Policy {
	return Policy{
		Retention:           *cmp.Or(c.Retention, &p.Retention),
		Interval:            *cmp.Or(c.Interval, &p.Interval),
		FullInterval:        *cmp.Or(c.FullInterval, &p.FullInterval),
		At:                  *cmp.Or(c.At, &p.At),
		Zone:                *cmp.Or(c.Zone, &p.Zone),
		TestInterval:        *cmp.Or(c.TestInterval, &p.TestInterval),
		TestQuery:           *cmp.Or(c.TestQuery, &p.TestQuery),
		FromStandby:         *cmp.Or(c.FromStandby, &p.FromStandby),
		CloneFromRepository: *cmp.Or(c.CloneFromRepository, &p.CloneFromRepository),
	}
}
