<?xml version="1.0" encoding="utf-8"?>
<!--
  The Debian package installs this file. For other installations copy it to /etc/firewalld/zones/shoal.xml.
  The engine puts its bridges into the zone "docker" only if firewalld ran before it started. This zone covers Shoal's bridges in any order.
-->
<zone target="ACCEPT">
  <short>Shoal</short>
  <description>The bridges of Shoal's networks, and the WireGuard tunnels between its nodes.</description>
  <interface name="shoal+"/>
  <interface name="shwg+"/>
</zone>
