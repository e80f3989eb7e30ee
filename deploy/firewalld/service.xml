<?xml version="1.0" encoding="utf-8"?>
<!-- The Debian package installs this file. For other installations copy it to /etc/firewalld/services/shoal.xml. -->
<service>
  <short>Shoal</short>
  <description>Traffic between the nodes of a Shoal cluster. Allow it only from their addresses. Routes also need the services http and https, for all clients.</description>
  <port protocol="tcp" port="2377"/>
  <port protocol="udp" port="4789"/>
  <port protocol="udp" port="51840-51842"/>
</service>
