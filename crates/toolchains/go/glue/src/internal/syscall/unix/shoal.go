package unix

import "syscall"

// os.RemoveAll and os.Root call the host from here, and must see /tmp too.
var (
	path_unlink_file      = syscall.ShoalUnlinkFile
	path_remove_directory = syscall.ShoalRemoveDirectory
	path_filestat_get     = syscall.ShoalStat
	path_create_directory = syscall.ShoalCreateDirectory
)
