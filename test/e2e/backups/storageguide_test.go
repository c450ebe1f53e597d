package backups

import (
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/internal/testing/testserver/azureserver"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// guideExample returns the lines of the example in a section of docs/tasks/backups.md.
func guideExample(t *testing.T, heading string) []string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/tasks/backups.md")
	require.NoError(t, err)
	match := regexp.MustCompile("(?s)# " + heading + "\n.*?```console\n(.*?)\n```").FindSubmatch(text)
	require.NotNil(t, match, heading)
	return strings.Split(string(match[1]), "\n")
}

// guideCommands returns the commands of an example as lists of words, after the given replacements.
func guideCommands(t *testing.T, heading string, oldNew ...string) (commands [][]string) {
	t.Helper()
	for _, line := range guideExample(t, heading) {
		commands = append(commands, strings.Fields(strings.NewReplacer(oldNew...).Replace(strings.TrimPrefix(line, "$ "))))
	}
	return commands
}

// backUpAndRestoreAsInGuide backs a cluster up to a remote repository, and restores it from there. documented holds the values of
// exactly the options that the guide's section shows. more holds those that only a test server needs.
func backUpAndRestoreAsInGuide(t *testing.T, heading, url string, documented, more map[string]string) {
	var names []string
	for _, line := range guideExample(t, heading) {
		if name, _, isOption := strings.Cut(line, "="); isOption {
			names = append(names, name)
		}
	}
	require.ElementsMatch(t, names, slices.Collect(maps.Keys(documented)))
	var lines string
	for _, options := range []map[string]string{documented, more} {
		for name, value := range options {
			lines += name + "=" + value + "\n"
		}
	}
	c := newCluster(t, 1)
	optionsFile, keyFile := filepath.Join(c.RootDir, "credentials.txt"), filepath.Join(c.RootDir, "key.txt")
	require.NoError(t, os.WriteFile(optionsFile, []byte(lines), 0o600))
	c.repository = url
	c.enableBackups("--options-file", optionsFile)
	require.NoError(t, os.WriteFile(keyFile, []byte(c.run("backup", "key")), 0o600))
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	switchAndAwaitArchive(t, c.Members[0])
	c.Members[0].Kill()
	c.Init("new1", "--restore", url, "--key-file", keyFile, "--options-file", optionsFile).AwaitValue("TABLE orders", "1")
}

func TestAzureGuide(t *testing.T) {
	azure := azureserver.Start(t)
	backUpAndRestoreAsInGuide(t, "Azure", azure.URL("shop"), azure.Account(), azure.Endpoint())
}

func TestSFTPGuide(t *testing.T) {
	sshd := os.Getenv("PGREGENT_SSHD")
	if sshd == "" {
		pgtest.SkipOrFail(t, "sshd not found: run .ci/deps all")
	}
	useNewestPgBackRest(t)
	dir, port := t.TempDir(), strconv.Itoa(postgrestest.FreePort(t))
	for _, key := range []string{"/host", "/id"} {
		require.NoError(t, exec.Command("ssh-keygen", "-t", "ecdsa", "-m", "PEM", "-N", "", "-f", dir+key).Run())
	}
	server := exec.CommandContext(t.Context(), sshd, "-D", "-f", os.DevNull, "-oListenAddress=127.0.0.1:"+port, "-oHostKey="+dir+"/host",
		"-oAuthorizedKeysFile="+dir+"/id.pub", "-oStrictModes=no", "-oPidFile=none", "-oSubsystem=sftp "+os.Getenv("PGREGENT_SFTP_SERVER"))
	require.NoError(t, server.Start())
	t.Cleanup(func() { _ = server.Wait() }) // The test's context is canceled first.
	require.True(t, initrig.Await(func() bool {
		hosts, _ := exec.Command("ssh-keyscan", "-p", port, "127.0.0.1").Output()
		return len(hosts) > 0 && os.WriteFile(dir+"/known_hosts", hosts, 0o600) == nil
	}))
	account, err := user.Current()
	require.NoError(t, err)
	backUpAndRestoreAsInGuide(t, "SFTP", "sftp://"+account.Username+"@127.0.0.1:"+port+dir+"/shop", map[string]string{
		"sftp-private-key-file": dir + "/id", "sftp-public-key-file": dir + "/id.pub", "sftp-known-host": dir + "/known_hosts"}, nil)
}

// TestOffSiteCopyAndStaging replicates the repository of a running cluster, and creates a staging cluster from the read-only copy.
func TestOffSiteCopyAndStaging(t *testing.T) {
	c, keyFile := initWithBackups(t, "--backup-at", "02:00 Asia/Kolkata")
	production := c.Members[0]
	c.awaitTestedFullBackup(1)
	require.Equal(t, "20:30:00", c.awaitIdle().NextBackupAt.UTC().Format(time.TimeOnly))
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	switchAndAwaitArchive(t, production)

	offSite := filepath.Join(c.RootDir, "copy")
	replicate := func(from string, mustSucceed bool) {
		for _, words := range guideCommands(t, "Keep a copy at another site", "vault:/mnt/backups/shop", from, "/srv/copies/shop", offSite) {
			out, err := exec.CommandContext(t.Context(), words[0], words[1:]...).CombinedOutput()
			require.Equal(t, mustSucceed, err == nil, "%s: %v\n%s", words, err, out)
		}
	}
	replicate(c.repository, true)
	replicated := hashFiles(t, offSite)
	replicate(t.TempDir(), false)
	require.Equal(t, replicated, hashFiles(t, offSite), "an emptied repository leaves the copy alone")
	c.Exec("INSERT INTO orders VALUES (2)")

	setDirectoryModes(t, offSite, 0o500)
	defer setDirectoryModes(t, offSite, 0o700)
	commands := guideCommands(t, "Create a staging cluster", "--advertise 10.0.2.1", "", "/srv/copies/shop", offSite, "key.txt", keyFile)
	require.Equal(t, []string{"pgregent", "init"}, commands[0][:2])
	staging := c.NewMember("staging1")
	staging.Init(commands[0][2:]...)
	staging.Run(commands[1][1:]...)
	staging.AwaitValue("SELECT sum(id) FROM orders", "1")
	require.Contains(t, staging.Run("list"), "Cluster: staging")
	switchAndAwaitArchive(t, staging) // It no longer keeps its WAL for the repository.
	require.Equal(t, replicated, hashFiles(t, offSite))

	production.Run("backup", "run")
	c.awaitBackups("production still owns its repository", func(s backup.Status) bool { return !s.TakenOver && len(s.Backups) == 2 })
}

func setDirectoryModes(t *testing.T, root string, mode fs.FileMode) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() {
			return err
		}
		return os.Chmod(path, mode)
	}))
}
