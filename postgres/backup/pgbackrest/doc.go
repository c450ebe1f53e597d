// Package pgbackrest implements [backup.Tool] with pgBackRest 2.45 or later. It requires Linux.
//
// This package is experimental: its API can change in any minor release. See docs/compatibility.md.
//
// # Locations
//
// The URL of a [backup.Location] has one of these forms:
//
//	/path                        a directory that all members share
//	cifs:///path                 the same on a CIFS mount, which has no links
//	s3://bucket/prefix           requires s3-key and s3-key-secret, or s3-key-type
//	gcs://bucket/prefix          requires gcs-key, or gcs-key-type=auto
//	azure://container/prefix     requires azure-account and azure-key
//	sftp://user@host:port/path   requires sftp-private-key-file, and pgBackRest 2.46
//
// Its options are pgBackRest's options for that kind of storage without the prefix "repo1-", such as s3-endpoint and
// storage-ca-file. S3 defaults to AWS in the region us-east-1, and to path-style requests on any other endpoint. In addition,
// process-max (default: a quarter of the CPUs for a backup, and all for a restore), compress-type (zst), compress-level,
// io-timeout and archive-timeout are accepted.
//
// # Archiving
//
// The archive_command returns when its segment is in the repository, and never discards WAL. While segments are waiting, it pushes
// up to four at a time, or process-max if that is higher. It fails after about 90 seconds if the repository hangs. The
// restore_command of a member gives up on an unresponsive server within about 15 seconds. Package postgres/local interrupts it
// after 5 seconds without progress.
//
// # Files
//
// The package writes its own configuration, with mode 0600. It ignores /etc/pgbackrest and the variables PGBACKREST_*, and
// shares no lock, log or spool directory with other uses of pgBackRest. pgBackRest runs in UTC and the C locale, and inherits only
// the variables for finding programs, cloud credentials, TLS and proxies. After [Tool.Install], this command runs pgBackRest by
// hand with the same options, in this case for a backup:
//
//	sh DIR/pgregent-pgbackrest.sh backup --type=full
//
// A repository holds the stanza "pgregent". A second stanza, "pgregent-files", has no backups and holds the files of
// WriteFile, because current versions of pgBackRest have no command that stores an arbitrary file.
package pgbackrest
