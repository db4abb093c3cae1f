package config

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// The paths of the deb and rpm packages.
const (
	packageConfig = "/etc/holdfast/holdfast.yaml"
	packageKey    = "/etc/holdfast/sealing.key"
	packageHome   = "/var/lib/holdfast" // the unit's working directory
	packageData   = packageHome + "/data"
)

// defaultDataDir is the data directory of `holdfast server`, relative to the working directory.
const defaultDataDir = "holdfast.data"

func exists(elem ...string) bool {
	_, err := os.Lstat(filepath.Join(elem...))
	return err == nil
}

func hasFiles(elem ...string) bool {
	entries, _ := os.ReadDir(filepath.Join(elem...)) // the member reports a directory that it cannot read
	return len(entries) > 0
}

func (c *Config) fileSetsDataDir() bool {
	return c.file != nil && slices.ContainsFunc(c.file.settings, func(s setting) bool { return s.location().Path == "data-dir" && !userfile.IsNull(s.Value) })
}

// usePackageDefaults gives a listed member the data directory and the KEK of the package, if its
// file has replaced the package's file below root and does not set them. The file of
// `holdfast init` therefore works with and without the package.
func (c *Config) usePackageDefaults(root string) {
	if name, _ := filepath.Abs(c.file.name); !c.Cluster.Listed() || name != filepath.Join(root, packageConfig) {
		return
	}
	hasKey := exists(root, packageKey)
	if (hasKey || exists(root, packageData)) && !c.fileSetsDataDir() {
		c.DataDir = packageData
	}
	if hasKey {
		c.Seal.KEK = cmp.Or(c.Seal.KEK, "credential:sealing-key")
	}
}

// ErrBesideData means that a member would start with an empty default data directory,
// although it probably has data in another directory.
var ErrBesideData = fault.New(fault.Conflict, "the configuration sets no data directory, so the member would start empty")

// CheckDataDir returns ErrBesideData if the configuration of a packaged member has lost the settings
// that locate its data, or if a member would start empty because its working directory has changed.
// userDir is the user's configuration directory, if any. byFlag means that a flag sets the data
// directory.
func (c *Config) CheckDataDir(userDir string, byFlag bool) error {
	wd, _ := os.Getwd() // the member reports a missing working directory
	if !byFlag {
		if err := c.checkDefaultDataDir("/", wd); err != nil {
			return err
		}
		if err := c.checkWorkingDir(userDir, wd); err != nil {
			return err
		}
	}

	// A member list names its cluster, and checkWorkingDir has looked for that member's data.
	deliberate := byFlag || c.fileSetsDataDir() || c.Cluster.Listed()
	return c.claimAddress(userDir, wd, deliberate)
}

func (c *Config) checkDefaultDataDir(root, wd string) error {
	packaged := wd == filepath.Join(root, packageHome)
	if c.file != nil {
		name, _ := filepath.Abs(c.file.name)
		packaged = packaged || filepath.Dir(name) == filepath.Join(root, filepath.Dir(packageConfig))
	}
	switch {
	case !packaged || c.fileSetsDataDir():
		return nil
	case c.DataDir == packageData && !exists(root, packageData, layout.Keyring) && hasFiles(root, packageHome, defaultDataDir):
		return ErrBesideData.WithHint("this host has data in %s. If that is this member's data, set data-dir to that directory and seal.kek to its key. "+
			"Otherwise, move the directory away", filepath.Join(packageHome, defaultDataDir))
	case c.DataDir != defaultDataDir || exists(wd, defaultDataDir, layout.Keyring):
		return nil
	case hasFiles(root, packageData):
		return ErrBesideData.WithHint("this host has data in %s. Put the previous configuration back in %s, "+
			"or add `data-dir: %[1]s` and, for the package's key, `seal: {kek: credential:sealing-key}`", packageData, packageConfig)
	case c.file != nil && len(c.file.settings) == 0 && exists(root, packageKey):
		return ErrBesideData.WithHint("%s is empty. Put the previous configuration back, or set data-dir", c.file.name)
	}
	return nil
}
