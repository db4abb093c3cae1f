package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"
)

// output returns what a command prints, or "unknown" if it fails.
func output(ctx context.Context, name string, args ...string) string {
	text, err := exec.CommandContext(ctx, name, args...).Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(text))
}

// commit describes the working tree. Changes to pages do not affect a measurement.
func commit(ctx context.Context) string {
	text := "commit " + output(ctx, "git", "rev-parse", "--short=12", "HEAD")
	if output(ctx, "git", "status", "--porcelain", "--untracked-files=no", "--", ":/", ":/!docs", ":/!*.md") != "" {
		text += " with local changes"
	}
	return text
}

// conditions describes the machine, the programs and the options of the run.
func (b *bench) conditions(ctx context.Context) [][2]string {
	etcd := output(ctx, b.etcd, "--version")
	command := "`" + b.results.command() + "`"
	flag.Visit(func(f *flag.Flag) {
		if !slices.Contains([]string{"binary", "etcd", "dir", "long", "confine", "baseline"}, f.Name) { // local paths are not published
			command += fmt.Sprintf(", `-%s %s`", f.Name, f.Value)
		}
	})
	if b.scale < 1 {
		command += "; **this was a shortened trial, so the figures are not representative**"
	}
	return [][2]string{
		{"date", time.Now().UTC().Format("2006-01-02 15:04 UTC")},
		{"machine", fmt.Sprintf("%s, %d cores, %s", field(read("/proc/cpuinfo"), "model name"), runtime.NumCPU(), field(read("/proc/meminfo"), "MemTotal"))},
		{"system", fmt.Sprintf("Linux %s, data on %s", strings.TrimSpace(read("/proc/sys/kernel/osrelease")), fileSystem(output(ctx, "df", "--output=fstype", b.work)))},
		{"Holdfast", commit(ctx) + ", " + runtime.Version()},
		{"etcd", field(etcd, "etcd Version") + ", " + field(etcd, "Go Version")},
		{"kube-apiserver", output(ctx, apiServerProgram(), "--version")},
		{"command", command},
	}
}

// fileSystem returns the last line of the output of df.
func fileSystem(df string) string {
	return strings.TrimSpace(df[strings.LastIndexByte(df, '\n')+1:])
}

func read(name string) string {
	data, err := os.ReadFile(name)
	if err != nil {
		return "unknown"
	}
	return string(data)
}

// field returns the value of the first line of the form "name: value".
func field(text, name string) string {
	s := bufio.NewScanner(strings.NewReader(text))
	for s.Scan() {
		if key, value, ok := strings.Cut(s.Text(), ":"); ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return "unknown"
}
