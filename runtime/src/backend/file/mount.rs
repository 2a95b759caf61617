//! Detects file systems on which file locks are not reliably exclusive.

/// Returns the name of the file system with this `statfs` type if it is unsafe for locks.
///
/// On a network or user-space file system, two machines, or a host and its guest, may both lock the
/// same file at once.
pub(super) fn unsafe_for_locks(file_system: u32) -> Option<&'static str> {
    // From `linux/magic.h` and the headers of these file systems.
    Some(match file_system {
        0x0000_517b | 0xfe53_4d42 => "SMB",
        0x0000_6969 => "NFS",
        0x00c3_6400 => "Ceph",
        0x0102_1997 => "9P",
        0x0116_1970 => "GFS2",
        0x0bd0_0bd0 => "Lustre",
        0x1983_0326 => "BeeGFS",
        0x4750_4653 => "GPFS",
        0x5346_414f | 0x6b41_4653 => "AFS",
        0x6573_5546 => "FUSE",
        0x7375_7245 => "Coda",
        0x7461_636f => "OCFS2",
        0x786f_4256 => "a VirtualBox share",
        0x7c7c_6673 => "a Parallels share",
        0xbacb_acbc => "a VMware share",
        0xff53_4d42 => "CIFS",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_and_programs_are_refused_and_disks_and_memory_are_not() {
        assert_eq!(unsafe_for_locks(0x6969), Some("NFS"));
        assert_eq!(unsafe_for_locks(0x6573_5546), Some("FUSE"));
        for (name, disk) in [("ext4", 0xef53), ("xfs", 0x5846_5342), ("tmpfs", 0x0102_1994)] {
            assert_eq!(unsafe_for_locks(disk), None, "{name}");
        }
    }
}
