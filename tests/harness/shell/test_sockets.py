from raftstorm.harness.shell.sockets import backed_off_peers

LISTING = """\
ESTAB      0 96  10.0.0.1:59062         10.0.0.2:7000           timer:(on,12sec,6)
ESTAB      0 202 [::ffff:10.0.0.1]:7000 [::ffff:10.0.0.3]:45832 timer:(on,1min2sec,9)
SYN-SENT   0 1   10.0.0.1:51404         10.0.0.4:7000           timer:(on,3.100ms,5)
ESTAB      0 96  10.0.0.1:59064         10.0.0.5:7000           timer:(on,640ms,3)
FIN-WAIT-1 0 193 10.0.0.1:39486         10.0.0.6:7000           timer:(on,20sec,7)
ESTAB      0 900 10.0.0.1:59066         10.0.0.7:7000           timer:(persist,20sec,7)
ESTAB      0 0   10.0.0.1:59068         10.0.0.8:7000

"""


def test_only_open_sockets_with_many_retransmissions_have_backed_off():
    assert backed_off_peers(LISTING) == {"10.0.0.2", "10.0.0.3", "10.0.0.4"}
