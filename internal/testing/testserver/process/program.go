package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// FindExecutable returns the path of a server executable: the value of the environment variable, the one that script
// cached, or the one in PATH, in that order. The error explains how to provide it.
func FindExecutable(name, variable, script string) (string, error) {
	if named := os.Getenv(variable); named != "" {
		if _, err := exec.LookPath(named); err != nil {
			return "", fmt.Errorf("%s is %q, which is not executable: %w", variable, named, err)
		}
		return named, nil
	}
	if found := cachedExecutable(name); found != "" {
		return found, nil
	}
	found, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("%s not found: run %s, or set %s", name, script, variable)
	}
	return found, nil
}

// cachedExecutable returns the newest cached executable with this name, or "". It uses the same directory as .ci/env.
func cachedExecutable(name string) string {
	cache := os.Getenv("PGREGENT_CACHE")
	if cache == "" && os.Getuid() == 0 {
		cache = "/var/cache/pgregent"
	}
	if cache == "" {
		dir, err := os.UserCacheDir()
		if err != nil {
			return ""
		}
		cache = filepath.Join(dir, "pgregent")
	}
	if link, err := exec.LookPath(filepath.Join(cache, "bin", name)); err == nil {
		return link
	}
	all, _ := filepath.Glob(filepath.Join(cache, "bin", name+"-[0-9]*[0-9]")) // the pattern is well-formed
	if len(all) == 0 {
		return ""
	}
	return slices.MaxFunc(all, func(a, b string) int { return modTime(a).Compare(modTime(b)) })
}

func modTime(file string) time.Time {
	info, err := os.Stat(file)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}
