// The etcd server, at the version in go.mod. Neither Debian nor conda-forge has a current one.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	etcdmain.Main(os.Args)
}
