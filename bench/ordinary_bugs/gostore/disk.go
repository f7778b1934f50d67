package main

import (
	"io"
	"os"
	"path/filepath"
)

// A Disk is a node's data directory.
type Disk interface {
	ReadFile(name string) ([]byte, error)
	// Open opens a file for appending, and creates it if it is missing.
	Open(name string) (File, error)
	Rename(from, to string) error
	SyncDir() error
}

// A File is a file that is open for appending.
type File interface {
	io.WriteCloser
	Truncate(size int64) error
	Sync() error
}

// osDisk is a Disk in the directory of this name.
type osDisk string

func openDisk(dir string) (osDisk, error) {
	if info, err := os.Stat(dir); err == nil && info.IsDir() {
		return osDisk(dir), nil
	}
	parent, err := openDisk(filepath.Dir(filepath.Clean(dir)))
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	return osDisk(dir), parent.SyncDir()
}

func (d osDisk) path(name string) string { return filepath.Join(string(d), name) }

func (d osDisk) ReadFile(name string) ([]byte, error) { return os.ReadFile(d.path(name)) }

func (d osDisk) Open(name string) (File, error) {
	return os.OpenFile(d.path(name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
}

func (d osDisk) Rename(from, to string) error { return os.Rename(d.path(from), d.path(to)) }

func (d osDisk) SyncDir() error {
	dir, err := os.Open(string(d))
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}
