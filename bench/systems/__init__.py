"""The systems under test, in the order of the columns.

To add one, write a subclass of `System`, list it here, and give it a `need_NAME` function in bench/install.
"""

from systems.base import System
from systems.cairn import Cairn, Distant, FourDisks, NoJournal, OneDisk, Secured, Single, Wsync
from systems.cephfs import CephFs
from systems.garage import Garage
from systems.hdfs import Hdfs, HdfsHa
from systems.local import Local
from systems.moosefs import MooseFs
from systems.seaweedfs import SeaweedFs

SYSTEMS: dict[str, type[System]] = {
    "local": Local,
    "cairn-secured": Secured,
    "cairn": Cairn,
    "moosefs": MooseFs,
    "seaweedfs": SeaweedFs,
    "cephfs": CephFs,
    "hdfs": Hdfs,
    "garage": Garage,
}
# Only the suite `goals` runs these.
VARIANTS: dict[str, type[System]] = {
    "cairn-single": Single,
    "cairn-no-journal": NoJournal,
    "cairn-wsync": Wsync,
    "cairn-distant": Distant,
    "cairn-one-disk": OneDisk,
    "cairn-four-disks": FourDisks,
    "hdfs-ha": HdfsHa,
}
