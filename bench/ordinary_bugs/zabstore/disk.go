package main

import (
	"errors"
	"io/fs"
	"log"
	"os"
	"path/filepath"
)

// Disk is a directory of files. Its methods return no errors: after a failed
// write or fsync nobody knows what is on the disk, so the process exits.
type Disk interface {
	Read(name string) (data []byte, exists bool)
	Append(name string, data []byte)
	Sync(name string)
	// Replace renames a new file over name. With fsync, it is atomic and durable.
	Replace(name string, data []byte, fsync bool)
}

type osDisk struct {
	dir  string
	open map[string]*os.File
}

func newOSDisk(dir string) *osDisk {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		check(os.MkdirAll(dir, 0o755))
		syncDir(filepath.Dir(filepath.Clean(dir)))
	}
	return &osDisk{dir: dir, open: map[string]*os.File{}}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func syncDir(dir string) {
	f, err := os.Open(dir)
	check(err)
	check(f.Sync())
	check(f.Close())
}

func (d *osDisk) Read(name string) ([]byte, bool) {
	data, err := os.ReadFile(filepath.Join(d.dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false
	}
	check(err)
	return data, true
}

func (d *osDisk) file(name string) *os.File {
	if d.open[name] == nil {
		f, err := os.OpenFile(filepath.Join(d.dir, name), os.O_WRONLY|os.O_APPEND, 0)
		check(err)
		d.open[name] = f
	}
	return d.open[name]
}

func (d *osDisk) Append(name string, data []byte) {
	_, err := d.file(name).Write(data)
	check(err)
}

func (d *osDisk) Sync(name string) { check(d.file(name).Sync()) }

func (d *osDisk) Replace(name string, data []byte, fsync bool) {
	if f := d.open[name]; f != nil {
		check(f.Close())
		delete(d.open, name)
	}
	path := filepath.Join(d.dir, name)
	f, err := os.Create(path + ".tmp")
	check(err)
	_, err = f.Write(data)
	check(err)
	if fsync {
		check(f.Sync())
	}
	check(f.Close())
	check(os.Rename(path+".tmp", path))
	syncDir(d.dir)
}
